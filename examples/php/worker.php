<?php
// A worker in plain SQL: posts each job of the queues in its arguments to WORK_URL. Put your own work into handle.
// The page "Writing a worker" of queen's manual explains the rest.
//
// It needs the extensions curl, pcntl, sockets and pgsql. PDO would not notice a signal while it waits for the server.
declare(strict_types=1);

// ---- your work ----

const DEFAULT_TIME_LIMIT_MS = 120_000; // for queues without the option time_limit

/** An error that no retry can mend: the job becomes a dead letter at once. */
class Permanent extends Exception {}

/** A failure that says when to make the next attempt. */
class RetryAfter extends Exception
{
    public function __construct(string $message, public readonly int $seconds)
    {
        parent::__construct($message);
    }
}

/** Asks for the job to run again later, without using up an attempt. */
class Postponed extends RetryAfter {}

/** The job is out of time, cancelled or lost, or the worker has to stop. */
class Abandoned extends Exception {}

/** PHP has no threads, so long work must call $heartbeat several times a second; that may throw Abandoned. */
function handle(object $job, callable $heartbeat): void
{
    $headers = array_filter(json_decode($job->headers ?? '', true) ?? [], is_string(...));
    $header = fn (string $name) => preg_match('/^[ -~]+$/D', $headers[$name] ?? '') ? $headers[$name] : '';
    $request = curl_init(getenv('WORK_URL'));
    $retryAfter = 0;
    curl_setopt_array($request, [
        CURLOPT_HTTPHEADER => [ // curl leaves out those without a value
            'Content-Type: application/' . (isset($job->message) ? 'json' : 'octet-stream'), 'Expect:',
            "Idempotency-Key: $job->idempotency_key", "Queen-Attempt: $job->attempt",
            "traceparent: {$header('traceparent')}", "tracestate: {$header('tracestate')}",
        ],
        CURLOPT_POSTFIELDS => $job->message ?? base64_decode($job->payload),
        CURLOPT_HEADERFUNCTION => function ($request, string $line) use (&$retryAfter): int {
            $retryAfter = preg_match('/^Retry-After: *(\d{1,5})\s*$/i', $line, $found) ? (int) $found[1] : $retryAfter;
            return strlen($line);
        },
        CURLOPT_RETURNTRANSFER => true,
    ]);
    $requests = curl_multi_init();
    curl_multi_add_handle($requests, $request);
    try {
        while (curl_multi_exec($requests, $running) === CURLM_OK && $running) {
            $heartbeat();
            curl_multi_select($requests, 0.1);
        }
        if (curl_multi_info_read($requests)['result'] !== CURLE_OK) {
            throw new RuntimeException(curl_error($request));
        }
    } finally {
        curl_multi_remove_handle($requests, $request);
    }
    $status = curl_getinfo($request, CURLINFO_RESPONSE_CODE);
    $error = "HTTP status $status: " . substr(curl_multi_getcontent($request), 0, 500);
    match (true) {
        $status < 300 => null,
        $status === 429 => throw new Postponed($error, max($retryAfter, 1)),
        $status === 422 => throw new Permanent($error),
        $retryAfter > 0 => throw new RetryAfter($error, $retryAfter),
        default => throw new RuntimeException($error),
    };
}

// ---- the worker ----

function now(): float
{
    return hrtime(true) / 1e9;
}

/** Drops the line if the log is blocked, which must not hold up the loop. */
function say(string $text): void
{
    [$write, $none] = [[STDERR], null];
    if (@stream_select($none, $write, $none, 0) !== 0) {
        error_log(date('c') . ' ' . preg_replace('/[[:cntrl:]]/', ' ', $text));
    }
}

/** In ASCII, which a database of any encoding accepts. */
function json(array $value): string
{
    return json_encode($value, JSON_INVALID_UTF8_SUBSTITUTE);
}

class CallFailed extends Exception
{
    public function __construct(string $message, public readonly string $sqlstate = '')
    {
        parent::__construct($message);
    }
}

/** It is opened when it is needed, and replaced after any failure. Its call goes on while the handler runs. */
class Connection
{
    private ?PgSql\Connection $conn = null;
    private float $deadline;

    public function __construct(private readonly string $worker)
    {
        register_shutdown_function($this->close(...)); // unlike a destructor, this also runs after a fatal error
    }

    /** Passes the worker's id as $1, and the options as $2. The statement may sleep for $timeout seconds. */
    public function send(string $sql, int $timeout, array $options, string|int ...$arguments): void
    {
        // The rest comes from PGHOST and so on. The statements have no names, so they work through poolers.
        $this->conn ??= @pg_connect('connect_timeout=10 client_encoding=UTF8 target_session_attrs=primary', PGSQL_CONNECT_FORCE_NEW)
            ?: throw new CallFailed(error_get_last()['message']);
        $this->deadline = now() + $timeout + 30;
        $options['backend_pid'] = pg_get_pid($this->conn);
        @pg_send_query_params($this->conn, $sql, [$this->worker, json($options), ...$arguments]);
    }

    /** Returns null if the call does not end within so many seconds, or before a signal. */
    public function receive(int $seconds): ?object
    {
        if ($this->isBusy()) {
            [$read, $none] = [[pg_socket($this->conn)], null];
            @stream_select($read, $none, $none, $seconds);
        }
        if ($this->isBusy()) {
            return now() < $this->deadline ? null : throw new CallFailed('the server does not answer');
        }
        for ($rows = null; $next = pg_get_result($this->conn); ) {
            $rows = $next; // a second one means that the commit has failed
        }
        if (!$rows || pg_result_error($rows)) {
            throw new CallFailed(pg_last_error($this->conn), $rows ? (string) pg_result_error_field($rows, PGSQL_DIAG_SQLSTATE) : '');
        }
        return json_decode(pg_fetch_row($rows)[0], flags: JSON_THROW_ON_ERROR);
    }

    /** Drops the result of a call that nobody has waited for, or the connection if that call hangs or has failed. */
    public function discard(): void
    {
        try {
            if ($this->conn && !$this->receive(0)) {
                $this->close();
            }
        } catch (CallFailed) {
            $this->close();
        }
    }

    public function close(): void
    {
        if ($this->isBusy()) {
            @socket_shutdown(socket_import_stream(pg_socket($this->conn))); // or PHP would wait for the statement to end
        }
        $this->conn = null;
    }

    private function isBusy(): bool
    {
        return $this->conn && @pg_connection_busy($this->conn) && pg_connection_status($this->conn) === PGSQL_CONNECTION_OK;
    }
}

/** A job that the worker holds until the server has recorded its outcome. */
class Lease
{
    public array $report = ['outcome' => 'extend']; // then the outcome
    public ?array $cause = null; // the outcome if the handler gives up

    public function __construct(public readonly object $job, public float $expiresAt) {}
}

/** Repeats one call, which states all that the worker holds, and returns its next job. */
class Loop
{
    private readonly Connection $db, $waker;
    private readonly float $startedAt;
    private array $held = []; // of Lease
    private ?Lease $running = null; // it has the only slot
    private int $take = 0, $seen = 0;
    private bool $mustDeclare = true, $repeat = false, $pooled = false;
    private bool $due = false; // the next call is due
    private ?float $sentAt = null; // while a call is under way
    private float $restUntil = 0, $wakeAt = 0;
    private float $overdueAt = INF; // STOP_TIMEOUT after SIGTERM
    private string $state = 'working'; // as the last call has stated it
    private string $trouble = 'starting'; // why the last call failed
    private array $logged = []; // the problems of queues, which every result repeats

    /** @param list<string> $queues */
    public function __construct(private readonly array $queues)
    {
        $worker = bin2hex(random_bytes(16));
        [$this->db, $this->waker, $this->startedAt] = [new Connection($worker), new Connection($worker), now()];
    }

    public function run(): void
    {
        // If the server does not answer a stopping worker, its job comes back when the lease ends.
        while (($this->state !== 'stopped' || $this->sentAt) && now() < $this->overdueAt + 5) {
            $this->turn(1);
            if ($this->running) {
                $this->finish($this->start($this->running));
            }
        }
    }

    public function stop(float $timeout): void
    {
        $this->overdueAt = min($this->overdueAt, now() + $timeout);
        $this->hurry();
    }

    private function hurry(): void
    {
        [$this->due, $this->wakeAt] = [true, 0];
    }

    /** Moves the loop on, and waits for at most so many seconds. */
    private function turn(int $seconds): void
    {
        Health::turn($this->overdueAt < INF ? 'stopping' : $this->trouble);
        try {
            if ($this->sentAt) {
                $this->wake();
                if ($result = $this->db->receive($seconds)) {
                    $this->absorb($result);
                }
            } elseif ($this->due || now() >= $this->restUntil) {
                $this->round();
            } else {
                usleep((int) (1e6 * max(0, min($seconds, $this->restUntil - now()))));
            }
        } catch (CallFailed $e) {
            $this->failed($e);
        }
    }

    /** Sends the next call. */
    private function round(): void
    {
        [$this->due, $this->sentAt] = [false, now()];
        $this->state = $this->overdueAt === INF ? 'working' : ($this->held || $this->running ? 'stopping' : 'stopped');
        if ($this->mustDeclare && $this->state !== 'stopped') {
            $this->db->send('SELECT queen.worker_declare($1, $3, $2)', 0,
                ['repeat' => $this->repeat, 'uptime' => (int) (now() - $this->startedAt)],
                json(['name' => 'worker', 'host' => gethostname(), 'pid' => getmypid(), 'library' => 'php', 'version' => '1',
                    'slots' => 1, 'sources' => array_map(fn (string $queue) => ['queue' => $queue], $this->queues)]));
            return;
        }
        $timeout = $this->held ? 5 : 30;
        $queues = implode(',', array_map(fn (string $name) => '"' . addcslashes($name, '"\\') . '"', $this->queues));
        $reports = array_map(fn (Lease $l) => ['id' => $l->job->id, 'lease' => $l->job->lease, ...$l->report], $this->held);
        $this->db->send('CALL queen.worker_wait($1, $3, slots => $4, reports => $5, timeout => $6, options => $2)', $timeout,
            ['take' => ++$this->take, 'seen' => $this->seen, 'state' => $this->state, 'may_block' => true],
            '{' . $queues . '}', $this->running ? 0 : 1, json($reports), "$timeout s");
    }

    /** Ends a sleeping call if the next one is due. Behind a pooler, regular wakes show the server that it lives. */
    private function wake(): void
    {
        if (($this->due || $this->pooled) && now() >= $this->wakeAt) {
            $this->wakeAt = now() + 5;
            $this->waker->discard();
            try {
                $this->waker->send('SELECT queen.worker_report($1, NULL, $2)', 0, ['wake' => true]);
            } catch (CallFailed) {
                // The next wake follows in five seconds.
            }
        }
    }

    private function absorb(object $result): void
    {
        if ($this->mustDeclare) {
            [$this->mustDeclare, $this->repeat] = [false, $this->repeat || isset($result->done)];
        } else {
            [$this->seen, $this->mustDeclare] = [$this->take, isset($result->declare)];
        }
        foreach ($result->problems ?? [] as $problem) {
            if (!in_array($text = "queue $problem->queue: $problem->error", $this->logged, true)) {
                say($this->logged[] = $text);
            }
        }
        foreach ($result->answers ?? [] as $i => $answer) {
            $lease = $this->held[$i];
            if (isset($answer->lease_ms)) {
                $lease->expiresAt = $this->sentAt + $answer->lease_ms / 1000;
            }
            if ($answer->status !== 'held' && $answer->status !== 'locked') {
                unset($this->held[$i]);
                $lease->cause ??= ['outcome' => 'interrupt', 'error' => "the job is no longer this worker's"];
                $reason = trim(($lease->report['error'] ?? '') . ' ' . ($answer->error ?? ''));
                if ($answer->status !== 'done' || $reason) {
                    say("{$lease->job->id}, attempt {$lease->job->attempt}: $answer->status $reason");
                }
            }
        }
        $this->held = array_values($this->held);
        foreach ($result->deliveries ?? [] as $job) {
            $this->held[] = $this->running = new Lease($job, $this->sentAt + $job->lease_ms / 1000);
        }
        [$this->sentAt, $this->trouble, $this->pooled] = [null, '', isset($result->pooled)];
        $this->restUntil = now() + ($result->again_ms ?? 0) / 1000;
    }

    private function failed(CallFailed $e): void
    {
        $this->db->close();
        if ($this->trouble !== $e->getMessage()) {
            say($this->trouble = $e->getMessage());
        }
        // A bad name, no such extension, a missing right. A worker that has once worked keeps trying.
        if (!$this->repeat && preg_match('/^(22023|3F|42)/', $e->sqlstate)) {
            exit(1);
        }
        $this->sentAt = null;
        $this->restUntil = now() + ($this->running ? $this->running->job->heartbeat_ms / 1000 : 0.5); // connecting blocks the handler
    }

    /** Runs the handler, and returns the outcome. */
    private function start(Lease $lease): array
    {
        if ($this->overdueAt < INF || now() >= $lease->expiresAt) {
            return ['outcome' => 'requeue'];
        }
        $lease->job->idempotency_key ??= $lease->job->id;
        $began = now();
        try {
            handle($lease->job, fn () => $this->heartbeat($lease, $began));
            return ['outcome' => 'complete'];
        } catch (Postponed $e) {
            return ['outcome' => 'postpone', 'error' => $e->getMessage(), 'delay' => $e->seconds];
        } catch (Throwable $e) {
            return $lease->cause ?? ['outcome' => $e instanceof Permanent ? 'fail' : 'retry',
                'error' => $e::class . ': ' . $e->getMessage(), 'delay' => $e instanceof RetryAfter ? $e->seconds : null];
        }
    }

    private function heartbeat(Lease $lease, float $began): void
    {
        // Times come first, so that a handler gets to see what it has received while the loop was connecting.
        $limit = $lease->job->time_limit_ms ?? DEFAULT_TIME_LIMIT_MS;
        $lease->cause ??= match (true) {
            now() >= $began + $limit / 1000 => ['outcome' => 'retry', 'error' => "the time limit of $limit ms was exceeded"],
            now() >= $this->overdueAt => ['outcome' => 'interrupt', 'error' => 'the worker had to stop'],
            now() >= $lease->expiresAt => ['outcome' => 'interrupt', 'error' => 'the lease has expired'],
            default => null,
        };
        if ($lease->cause) {
            throw new Abandoned($lease->cause['error']);
        }
        $this->turn(0);
    }

    private function finish(array $outcome): void
    {
        [$this->running->report, $this->running] = [$outcome, null];
        $this->overdueAt = max($this->overdueAt, now()); // a late outcome gets its five seconds, too
        $this->hurry();
    }
}

/** /live and /ready for an orchestrator. A child process answers, because connecting and handlers block this one. */
class Health
{
    /** @var ?resource */
    private static $child = null;

    /** Call it before connecting, or the child would keep the connections open after the worker's death. */
    public static function serve(string $address): void
    {
        $server = @stream_socket_server('tcp://' . (str_contains($address, ':') ? '' : '0.0.0.0:') . $address, $code, $error)
            ?: throw new RuntimeException("QUEEN_HEALTH: $error");
        [self::$child, $parent] = stream_socket_pair(STREAM_PF_UNIX, STREAM_SOCK_STREAM, 0);
        if (pcntl_fork() !== 0) {
            return;
        }
        self::$child = null;
        for ([$clients, $trouble, $turnedAt] = [[], 'starting', now()]; ; ) {
            [$read, $none] = [[$parent, $server, ...$clients], null];
            foreach (@stream_select($read, $none, $none, null) ? $read : [] as $socket) {
                if ($socket === $parent) {
                    [$trouble, $turnedAt] = [urldecode(trim(fgets($parent) ?: exit(0))), now()];
                } elseif ($socket === $server) { // silent clients make way for new ones
                    $clients = array_filter([...array_slice($clients, -50), @stream_socket_accept($server, 0)]);
                } else {
                    self::answer($socket, $trouble, now() - $turnedAt > 300 ? 'the loop is stuck' : '');
                    $clients = array_filter($clients, is_resource(...));
                }
            }
        }
    }

    /** @param resource $client */
    private static function answer($client, string $trouble, string $stuck): void
    {
        $found = preg_match('~^\w+ /(live|ready)[ ?]~', (string) @fread($client, 8192), $path);
        $reason = $stuck ?: ($found && $path[1] === 'ready' ? $trouble : '');
        $status = $found ? ($reason ? '503 Service Unavailable' : '200 OK') : '404 Not Found';
        @fwrite($client, "HTTP/1.0 $status\r\nContent-Type: text/plain\r\n\r\n$reason");
        fclose($client);
    }

    public static function turn(string $trouble): void
    {
        if (self::$child) {
            @fwrite(self::$child, urlencode($trouble) . "\n");
        }
    }
}

if ($argc < 2 || !getenv('WORK_URL')) {
    say('usage: WORK_URL=http://... [STOP_TIMEOUT=25] [QUEEN_HEALTH=[HOST:]PORT] php worker.php QUEUE...');
    exit(1);
}
$loop = new Loop(array_slice($argv, 1));
$stopTimeout = is_numeric(getenv('STOP_TIMEOUT')) ? (float) getenv('STOP_TIMEOUT') : 25;
pcntl_async_signals(true);
foreach ([SIGTERM, SIGINT] as $signal) {
    pcntl_signal($signal, fn () => $loop->stop($stopTimeout));
}
if (getenv('QUEEN_HEALTH')) {
    Health::serve(getenv('QUEEN_HEALTH'));
}
$loop->run();
