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

function say(string $text): void
{
    error_log(date('c') . ' ' . preg_replace('/[[:cntrl:]]/', ' ', $text));
}

/** What all parts know of the worker. */
class State
{
    public static string $id;
    public static bool $declared = false;
    public static string $trouble = 'starting'; // why the last call failed
    public static float $overdueAt = INF; // STOP_TIMEOUT after SIGTERM

    public static function stopping(): bool
    {
        return self::$overdueAt < INF;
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
        for ([$clients, $trouble, $turnedAt] = [[], State::$trouble, now()]; ; ) {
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

    public static function turn(): void
    {
        if (self::$child) {
            @fwrite(self::$child, urlencode(State::stopping() ? 'stopping' : State::$trouble) . "\n");
        }
    }
}

/** The calls, each with a deadline. One that fails returns null, and its connection is replaced. */
class Protocol
{
    public bool $refused = false; // the last call failed with a permanent error
    private ?PgSql\Connection $conn = null;
    private float $deadline = 0;
    private int $takes = 0;
    private bool $unanswered = false; // the last take may have taken a job that never arrived
    private static array $logged = []; // the problems of queues, which every result repeats

    public function __construct()
    {
        register_shutdown_function($this->disconnect(...)); // unlike a destructor, this also runs after a fatal error
    }

    public function declare(array $declaration, array $options): ?object
    {
        return $this->call('SELECT queen.worker_declare($1, $2, $3)', self::json($declaration), $options);
    }

    public function report(array $reports, array $options = []): ?object
    {
        $options += ['state' => State::stopping() ? 'stopping' : null, 'unanswered' => $this->unanswered ? [$this->takes] : []];
        $result = $this->call('SELECT queen.worker_report($1, $2, $3)', self::json($reports), $options);
        $this->unanswered = $this->unanswered && !$result;
        return $result;
    }

    public function take(array $queues): ?object
    {
        if ($this->unanswered && !$this->report([])) {
            return null;
        }
        $this->takes = $this->takes % 1_000_000_000 + 1;
        $result = $this->call('SELECT queen.worker_take($1, $2, options => $3)', self::texts($queues), ['take' => $this->takes]);
        $this->unanswered = !$result;
        return $result;
    }

    public function beginWait(array $queues): void
    {
        $this->send(60, "CALL queen.worker_wait($1, $2, timeout => '30 s', options => $3)", self::texts($queues), []);
    }

    private function call(string $sql, string $argument, array $options): ?object
    {
        $this->send(30, $sql, $argument, $options);
        do {
            if (now() > State::$overdueAt + 5) {
                exit(0); // a job that this leaves behind comes back when its lease ends
            }
        } while (!$this->endsWithin(1));
        return $this->result();
    }

    private function send(int $seconds, string $sql, string $argument, array $options): void
    {
        // The rest comes from PGHOST and so on. The statements have no names, so they work through poolers.
        $settings = 'connect_timeout=10 client_encoding=UTF8 target_session_attrs=primary';
        $this->conn ??= @pg_connect($settings, PGSQL_CONNECT_FORCE_NEW) ?: $this->failed(error_get_last()['message']);
        if ($this->conn) {
            $this->deadline = now() + $seconds;
            $options['backend_pid'] = pg_get_pid($this->conn);
            @pg_send_query_params($this->conn, $sql, [State::$id, $argument, self::json($options)]);
        }
    }

    /** A signal makes it return early. */
    public function endsWithin(int $seconds): bool
    {
        if ($this->isBusy()) {
            [$read, $none] = [[pg_socket($this->conn)], null];
            @stream_select($read, $none, $none, $seconds);
        }
        if ($this->isBusy() && now() > $this->deadline) {
            $this->failed('the server does not answer');
        }
        return !$this->isBusy();
    }

    private function isBusy(): bool
    {
        return $this->conn && @pg_connection_busy($this->conn) && pg_connection_status($this->conn) === PGSQL_CONNECTION_OK;
    }

    public function result(): ?object
    {
        if (!$this->conn) {
            return null;
        }
        for ($rows = null; $next = pg_get_result($this->conn); ) {
            $rows = $next; // a second one means that the commit has failed
        }
        if (!$rows || pg_result_error($rows)) {
            return $this->failed(pg_last_error($this->conn), $rows ? (string) pg_result_error_field($rows, PGSQL_DIAG_SQLSTATE) : '');
        }
        $result = json_decode(pg_fetch_row($rows)[0], flags: JSON_THROW_ON_ERROR);
        [$this->refused, State::$trouble] = [false, ''];
        State::$declared = State::$declared && !isset($result->declare);
        foreach ($result->problems ?? [] as $problem) {
            if (!in_array($text = "queue $problem->queue: $problem->error", self::$logged, true)) {
                self::warn(self::$logged[] = $text);
            }
        }
        return $result;
    }

    private function failed(string $error, string $sqlstate = ''): null
    {
        // A bad name, no such extension, a missing right.
        $this->refused = (bool) preg_match('/^(22023|3F|42)/', $sqlstate);
        if (State::$trouble !== $error) {
            self::warn(State::$trouble = $error);
        }
        $this->disconnect();
        return null;
    }

    /** Drops the line if the log is blocked, which must not hold up heartbeats. */
    private static function warn(string $text): void
    {
        [$write, $none] = [[STDERR], null];
        if (@stream_select($none, $write, $none, 0) !== 0) {
            say($text);
        }
    }

    private function disconnect(): void
    {
        if ($this->isBusy()) {
            @socket_shutdown(socket_import_stream(pg_socket($this->conn))); // or PHP would wait for the statement to end
        }
        $this->conn = null;
    }

    /** In ASCII, which a database of any encoding accepts. */
    private static function json(array $value): string
    {
        return json_encode($value, JSON_INVALID_UTF8_SUBSTITUTE);
    }

    private static function texts(array $names): string
    {
        return '{' . implode(',', array_map(fn (string $name) => '"' . addcslashes($name, '"\\') . '"', $names)) . '}';
    }
}

/** A second connection that always waits, so that the server notices if the process dies. */
class Waiter
{
    public bool $idle = false;
    private bool $waiting = false;
    private float $retryAt = 0;

    public function __construct(private readonly Protocol $db, private readonly array $queues) {}

    /** Gives the wait so long to end, and then begins the next. */
    public function tend(int $seconds = 0): void
    {
        Health::turn();
        if (!$this->waiting) {
            sleep($seconds);
        } elseif ($this->db->endsWithin($seconds)) {
            $result = $this->db->result();
            $this->idle = $this->idle && $result && !$result->ready;
            [$this->waiting, $this->retryAt] = [false, $result ? 0 : now() + 1];
        }
        // Connecting blocks the handler, so in an outage only the other connection keeps trying.
        if (!$this->waiting && now() >= $this->retryAt && ($this->idle || !State::$trouble)) {
            $this->db->beginWait($this->idle ? $this->queues : []);
            $this->waiting = true;
        }
    }
}

/** Heartbeats and outcomes. */
class Leases
{
    public function __construct(private readonly Protocol $db, private readonly Waiter $waiter) {}

    public function extend(object $job): ?object
    {
        return $this->report($job, ['outcome' => 'extend']);
    }

    /** Records an outcome, however long that takes. */
    public function settle(object $job, array $outcome): void
    {
        while (!($answer = $this->report($job, $outcome)) || $answer->status === 'locked') {
            usleep(500_000);
            $this->waiter->tend();
            if ($answer) {
                $this->extend($job);
            }
        }
        if (isset($answer->error)) {
            say("$job->id: the server refused a part of the report: $answer->error");
        }
        if ($answer->status !== 'done' || isset($outcome['error'])) {
            say("$job->id, attempt $job->attempt: " . ($outcome['error'] ?? $outcome['outcome']) . " ($answer->status)");
        }
    }

    private function report(object $job, array $outcome): ?object
    {
        return $this->db->report([['id' => $job->id, 'lease' => $job->lease, ...$outcome]])?->answers[0];
    }
}

/** Takes one job at a time, and runs it. */
class Loop
{
    private readonly Protocol $db;
    private readonly Waiter $waiter;
    private readonly Leases $leases;
    private readonly float $startedAt;
    private float $declareAt = 0;
    private bool $repeat = false;

    // Of the running job.
    private float $heartbeatAt, $leaseEnd, $timeLimitEnd;
    private ?array $cause; // the outcome if the handler gives up

    /** @param list<string> $queues */
    public function __construct(private readonly array $queues)
    {
        $this->db = new Protocol();
        $this->waiter = new Waiter(new Protocol(), $queues);
        $this->leases = new Leases($this->db, $this->waiter);
        $this->startedAt = now();
    }

    public function run(): void
    {
        while (!State::stopping()) {
            $goesOn = $this->declare() && !$this->waiter->idle && $this->step();
            if ($this->db->refused && !$this->repeat) { // a worker that has once worked keeps trying
                exit(1);
            }
            $this->waiter->tend($goesOn ? 0 : 1);
        }
        State::$overdueAt = min(State::$overdueAt, now()); // no outcome is left to wait for
        $this->db->report([], ['state' => 'stopped']);
    }

    /** Declares the worker if that is due; false if the call has failed. */
    private function declare(): bool
    {
        if (State::$declared || now() < $this->declareAt) {
            return true;
        }
        $result = $this->db->declare([
            'name' => 'worker', 'host' => gethostname(), 'pid' => getmypid(), 'library' => 'php', 'version' => '1', 'slots' => 1,
            'sources' => array_map(fn (string $queue) => ['queue' => $queue], $this->queues),
        ], ['repeat' => $this->repeat, 'uptime' => (int) (now() - $this->startedAt)]);
        State::$declared = isset($result->done);
        $this->repeat = $this->repeat || State::$declared;
        $this->declareAt = $result ? now() + 1 : 0;
        return $result !== null;
    }

    /** Works on a job, or else has the waiter watch the queues; false if a call has failed. */
    private function step(): bool
    {
        $result = $this->db->take($this->queues);
        if ($job = $result->deliveries[0] ?? null) {
            $this->waiter->tend();
            $this->leases->settle($job, State::stopping() ? ['outcome' => 'requeue'] : $this->work($job));
        } elseif ($result && !isset($result->more)) {
            return $this->waiter->idle = $this->db->report([], ['wake' => true]) !== null;
        }
        return $result !== null;
    }

    /** Runs the handler, and returns the outcome. */
    private function work(object $job): array
    {
        $job->idempotency_key ??= $job->id;
        $job->time_limit_ms ??= DEFAULT_TIME_LIMIT_MS;
        $this->heartbeatAt = now() + $job->heartbeat_ms / 1000;
        $this->leaseEnd = now() + $job->lease_ms / 1000;
        $this->timeLimitEnd = now() + $job->time_limit_ms / 1000;
        $this->cause = null;
        try {
            handle($job, fn () => $this->heartbeat($job));
            return ['outcome' => 'complete'];
        } catch (Postponed $e) {
            return ['outcome' => 'postpone', 'error' => $e->getMessage(), 'delay' => $e->seconds];
        } catch (Throwable $e) {
            return $this->cause ?? ['outcome' => $e instanceof Permanent ? 'fail' : 'retry',
                'error' => $e::class . ': ' . $e->getMessage(), 'delay' => $e instanceof RetryAfter ? $e->seconds : null];
        }
    }

    private function heartbeat(object $job): void
    {
        // Times come first, so that a handler gets to see what it has received during a heartbeat that hung.
        $this->cause ??= match (true) {
            now() >= $this->timeLimitEnd => ['outcome' => 'retry', 'error' => "the time limit of $job->time_limit_ms ms was exceeded"],
            now() >= State::$overdueAt => ['outcome' => 'interrupt', 'error' => 'the worker had to stop'],
            now() >= $this->leaseEnd => ['outcome' => 'interrupt', 'error' => 'the lease has expired'],
            default => null,
        };
        if (!$this->cause && now() >= $this->heartbeatAt) {
            $answer = $this->leases->extend($job);
            $this->heartbeatAt = now() + min($job->heartbeat_ms / 1000, $answer?->status === 'locked' ? 0.5 : INF);
            if ($answer?->status === 'held') {
                $this->leaseEnd = now() + $answer->lease_ms / 1000;
                $this->declare();
            } elseif ($answer && $answer->status !== 'locked') {
                $this->cause = ['outcome' => 'interrupt', 'error' => "the job is no longer this worker's"];
            }
        }
        if ($this->cause) {
            throw new Abandoned($this->cause['error']);
        }
        $this->waiter->tend();
    }
}

if ($argc < 2 || !getenv('WORK_URL')) {
    say('usage: WORK_URL=http://... [STOP_TIMEOUT=25] [QUEEN_HEALTH=[HOST:]PORT] php worker.php QUEUE...');
    exit(1);
}
$stopTimeout = is_numeric(getenv('STOP_TIMEOUT')) ? (float) getenv('STOP_TIMEOUT') : 25;
pcntl_async_signals(true);
foreach ([SIGTERM, SIGINT] as $signal) {
    pcntl_signal($signal, fn () => State::$overdueAt = min(State::$overdueAt, now() + $stopTimeout));
}
if (getenv('QUEEN_HEALTH')) {
    Health::serve(getenv('QUEEN_HEALTH'));
}
State::$id = bin2hex(random_bytes(16));
(new Loop(array_slice($argv, 1)))->run();
