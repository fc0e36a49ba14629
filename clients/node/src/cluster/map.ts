import type { PoolConfig } from 'pg';
import { ignore, messageOf, QueenError } from '../errors';
import { ClusterCalls } from '../sql/cluster';
import { within, type Timing } from '../worker/time';
import { Link } from './link';
import { Member } from './member';

/** The nodes and their buckets. It is read again in the background, and stays as it is while the proxy is away. */
export class BucketMap {
  readonly proxy: Link;
  members: Member[] = [];
  /** By bucket. One that is being handed over has none, nor have those of a node that the proxy cannot use. */
  owners: (Member | undefined)[] = [];
  encoding = '';
  /** Why the last reading has failed. */
  trouble?: string;
  /** Called after each reading, and when a node has changed. */
  onChange: () => void = ignore;
  /** Calls that fill the proxy's pool must not keep the map from being read. */
  private readonly reader: Link;
  private reading?: Promise<void>;
  private timer?: NodeJS.Timeout;
  private isClosed = false;

  constructor(private readonly config: PoolConfig, readonly timing: Timing) {
    this.proxy = new Link('the proxy', config);
    this.reader = new Link('the proxy', config);
  }

  /** Reads it, unless it is known. */
  async load(): Promise<void> {
    if (this.isClosed) throw new QueenError('the connections to the cluster are closed');
    if (this.members.length === 0) await this.read();
  }

  /** Reads it again, but does not wait for a proxy that hangs. */
  refresh(): Promise<void> {
    return within(this.timing.slow, this.read().catch(ignore));
  }

  close(): void {
    this.isClosed = true;
    this.onChange = ignore;
    clearInterval(this.timer);
    for (const part of [this.proxy, this.reader, ...this.members]) part.close();
  }

  private read(): Promise<void> {
    return this.reading ??= this.update().catch((error: unknown) => {
      this.trouble = messageOf(error);
      throw error;
    }).finally(() => {
      this.reading = undefined;
      this.onChange();
    });
  }

  private async update(): Promise<void> {
    const rows = await new ClusterCalls(this.reader.execute).bucketMap();
    if (this.isClosed) return;
    if (!rows[0]) throw new QueenError('the database is not a proxy: queen_cluster.add_node() makes it one', '55000');
    const former = new Map(this.members.map((member) => [member.number, member]));
    this.trouble = undefined;
    this.encoding = rows[0].encoding;
    this.owners = [];
    const config = { ...this.config, identity: { role: rows[0].role, tenant: rows[0].tenant } };
    this.members = rows.map((row) => {
      const member = former.get(row.node) ?? new Member(row.node, config, this.timing, () => { this.onChange(); });
      former.delete(row.node);
      member.update(row);
      for (const bucket of row.buckets) this.owners[bucket] = member;
      return member;
    });
    for (const member of former.values()) member.close();
    this.timer ??= setInterval(() => {
      this.read().catch(ignore);
      for (const member of this.members) if (!member.isUp) void member.probe();
    }, this.timing.mapInterval).unref();
  }
}
