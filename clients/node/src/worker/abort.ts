import type { Interruption } from '../errors';

/** An AbortController that is created only if a handler asks for its signal: it costs more than the rest of a job. */
export class Abort {
  reason?: Interruption;
  private controller?: AbortController;

  get signal(): AbortSignal {
    if (!this.controller) {
      this.controller = new AbortController();
      if (this.reason) this.controller.abort(this.reason);
    }
    return this.controller.signal;
  }

  fire(reason: Interruption): void {
    this.reason ??= reason;
    this.controller?.abort(this.reason);
  }
}
