<?php
// A worker in plain SQL: posts each job of the queues in its arguments to WORK_URL. Put your own work into handle.
//
// It needs the extensions curl, pcntl, sockets and pgsql. PDO would not notice a signal while it waits for the server.
declare(strict_types=1);

// Retries for about eight days. Options that an operator has set with queen.configure win.
const RETRIES = '{"retry_delay_max": "1 day", "retry_jitter": 20, "max_delivery_attempts": 25}';

// What the application has declared stays. A retry_delay_base of ours could exceed its retry_delay_max.
const DECLARE_RETRIES = <<<'SQL'
    SELECT queen.declare_queue(q, 'work', $2::jsonb || coalesce((SELECT declared FROM queen.describe_queues(q)), '{}'))
    FROM unnest($1::text[]) q
    SQL;

const TAKE = <<<'SQL'
    SELECT queue, message_id, receipt, attempt, message, payload, queen.idempotency_key(message_id, headers) AS key,
        date_part('epoch', visible_until - clock_timestamp()) AS lease,
        substring(headers ->> 'traceparent' FROM '^[ -~]+$') AS traceparent,
        substring(headers ->> 'tracestate' FROM '^[ -~]+$') AS tracestate
    FROM queen.dequeue_any($1::text[])
    SQL;

// A null delay means the queue's. If nobody has set or declared that, this spreads the five attempts over two days.
const REJECT = <<<'SQL'
    queen.retry($1, $2, (SELECT least($3::int, 4) ^ 5 * interval '2 min' FROM queen.describe_queues($4)
        WHERE options @> '{"retry_delay": "exponential", "max_delivery_attempts": 5}'
        AND (options ->> 'retry_delay_max')::interval = '1 min'), $5)
    SQL;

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
class Postponed extends Exception
{
    public function __construct(public readonly int $seconds) {}
}

/** The job was cancelled or lost, or the worker has to stop. */
class Abandoned extends Exception {}

/** The server has refused a statement for good. */
class Refused extends Exception {}

/** Your work. PHP has no threads, so long work must call $heartbeat several times a second; that may throw Abandoned. */
function handle(object $job, callable $heartbeat): void
{
    $request = curl_init(getenv('WORK_URL'));
    $retryAfter = 0;
    curl_setopt_array($request, [
        CURLOPT_HTTPHEADER => [ // curl leaves out those without a value
            'Content-Type: application/' . ($job->payload === null ? 'json' : 'octet-stream'), 'Expect:',
            "Idempotency-Key: $job->key", "Queen-Attempt: $job->attempt",
            "traceparent: $job->traceparent", "tracestate: $job->tracestate",
        ],
        CURLOPT_POSTFIELDS => $job->message ?? pg_unescape_bytea($job->payload),
        CURLOPT_HEADERFUNCTION => function ($request, string $line) use (&$retryAfter): int {
            $retryAfter = preg_match('/^Retry-After: *(\d{1,5})\s*$/i', $line, $found) ? (int) $found[1] : $retryAfter;
            return strlen($line);
        },
        CURLOPT_RETURNTRANSFER => true,
        CURLOPT_TIMEOUT => 120, // heartbeats would keep a call that hangs alive forever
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
        $status === 429 => throw new Postponed(max($retryAfter, 1)),
        $status === 422 => throw new Permanent($error),
        $retryAfter > 0 => throw new RetryAfter($error, $retryAfter),
        default => throw new RuntimeException($error),
    };
}

function now(): float
{
    return hrtime(true) / 1e9;
}

function report(string $text): void
{
    error_log(date('c') . ' ' . preg_replace('/[[:cntrl:]]/', ' ', $text));
}

class Worker
{
    private ?PgSql\Connection $conn = null;
    private float $stoppedAt = INF;

    public function __construct(private readonly float $stopTimeout) {}

    public function stop(): void
    {
        $this->stoppedAt = min($this->stoppedAt, now());
    }

    /** @param list<string> $names */
    public function run(array $names): void
    {
        $queues = '{"' . implode('","', array_map(fn ($name) => addcslashes($name, '"\\'), $names)) . '"}';
        try {
            $this->query(DECLARE_RETRIES, [$queues, RETRIES]);
        } catch (Refused $e) { // only a role that is also a producer may declare
            report("cannot declare the queues' retries: {$e->getMessage()}");
        }
        while (!$this->stoppedFor(0)) {
            if ($job = $this->query(TAKE, [$queues], waitFor: $this->stopTimeout + 5)) {
                $this->work($job);
            } else {
                $this->query('CALL queen.wait_any($1::text[])', [$queues]);
            }
        }
    }

    /** Handles a job, keeps it hidden from other workers meanwhile, and records the outcome. */
    private function work(object $job): void
    {
        $extended = now();
        try {
            handle($job, function () use ($job, &$extended): void {
                if ($this->stoppedFor($this->stopTimeout)) {
                    $this->update($job, 'queen.requeue($1, $2)'); // uses up no attempt
                    throw new Abandoned();
                }
                if (now() - $extended > min($job->lease / 3, 5)) {
                    $extended = now();
                    $this->update($job, 'queen.change_visibility($1, $2, $3) IS NOT NULL', "$job->lease s")
                        or throw new Abandoned();
                }
            });
        } catch (Abandoned) {
            return;
        } catch (Throwable $e) {
            $this->recordFailure($job, $e);
            return;
        }
        $this->update($job, 'queen.complete($1, $2)');
    }

    private function recordFailure(object $job, Throwable $failure): void
    {
        if ($failure instanceof Postponed) {
            $this->update($job, 'queen.postpone($1, $2, $3)', "$failure->seconds s");
            return;
        }
        // PostgreSQL refuses a text with NUL or invalid UTF-8.
        $text = json_encode($failure::class . ': ' . $failure->getMessage(), JSON_INVALID_UTF8_SUBSTITUTE);
        $text = str_replace("\0", "\u{FFFD}", json_decode($text));
        report("$job->message_id failed in attempt $job->attempt: $text");
        if ($failure instanceof Permanent) {
            $this->update($job, 'queen.fail($1, $2, $3)', $text);
        } elseif ($failure instanceof RetryAfter) {
            $this->update($job, 'queen.retry($1, $2, $3, $4)', "$failure->seconds s", $text);
        } else {
            $this->update($job, REJECT, $job->attempt, $job->queue, $text);
        }
    }

    /** Calls a function on a delivery, and says whether the job was still this worker's. */
    private function update(object $job, string $call, string ...$arguments): bool
    {
        $row = $this->query("SELECT $call AS held", [$job->message_id, $job->receipt, ...$arguments],
            retryFor: $this->stopTimeout, waitFor: $this->stopTimeout + 5);
        if ($row?->held === 'f') {
            report("$job->message_id was cancelled, or its lease has ended");
        }
        return $row?->held === 't';
    }

    /**
     * The first row of a statement, or null. Reconnects until it succeeds or is refused. After SIGTERM it retries for
     * $retryFor seconds, and waits for an answer for $waitFor.
     */
    private function query(string $sql, array $arguments, float $retryFor = 0, float $waitFor = 0): ?object
    {
        for ($pause = 0.1; ; $pause = min(2 * $pause, 5)) {
            try {
                return $this->queryOnce($sql, $arguments, $waitFor);
            } catch (RuntimeException $e) {
                report("will be retried: {$e->getMessage()}");
                $this->disconnect();
            }
            usleep($this->stoppedFor($retryFor) ? 0 : (int) ($pause * 1e6)); // a signal ends it
            if ($this->stoppedFor($retryFor)) {
                return null;
            }
        }
    }

    private function queryOnce(string $sql, array $arguments, float $waitFor): ?object
    {
        // The rest comes from PGHOST and so on. The statements have no names, so they work through poolers.
        $this->conn ??= @pg_connect('connect_timeout=10 client_encoding=UTF8', PGSQL_CONNECT_FORCE_NEW)
            ?: throw new RuntimeException(error_get_last()['message']);
        @pg_send_query_params($this->conn, $sql, $arguments) or throw new RuntimeException(pg_last_error($this->conn));
        for ($began = now(); pg_connection_busy($this->conn); ) {
            if ($this->stoppedFor($waitFor)) {
                $this->disconnect();
                exit(0); // a job that this leaves behind comes back when its lease ends
            }
            if (now() - $began > 60 || pg_connection_status($this->conn) !== PGSQL_CONNECTION_OK) {
                throw new RuntimeException('the server does not answer');
            }
            [$read, $none] = [[pg_socket($this->conn)], null];
            @stream_select($read, $none, $none, 1); // a signal ends it
        }
        $result = pg_get_result($this->conn) ?: throw new RuntimeException(pg_last_error($this->conn));
        while ($next = pg_get_result($this->conn)) {
            $result = $next; // the commit has failed
        }
        if ($error = pg_result_error($result)) { // for good: bad data, no such function, a missing right
            $forGood = preg_match('/^(22|3F|42)/', (string) pg_result_error_field($result, PGSQL_DIAG_SQLSTATE));
            throw $forGood ? new Refused($error) : new RuntimeException($error);
        }
        return pg_fetch_object($result) ?: null;
    }

    private function disconnect(): void
    {
        if ($this->conn && pg_connection_status($this->conn) === PGSQL_CONNECTION_OK) {
            @socket_shutdown(socket_import_stream(pg_socket($this->conn))); // or PHP would wait for the statement to end
        }
        $this->conn = null;
    }

    private function stoppedFor(float $seconds): bool
    {
        return now() >= $this->stoppedAt + $seconds;
    }
}

try {
    if ($argc < 2 || !getenv('WORK_URL')) {
        throw new Refused('usage: WORK_URL=http://... [STOP_TIMEOUT=25] php worker.php QUEUE...');
    }
    $worker = new Worker(is_numeric(getenv('STOP_TIMEOUT')) ? (float) getenv('STOP_TIMEOUT') : 25);
    pcntl_async_signals(true);
    pcntl_signal(SIGTERM, $worker->stop(...));
    pcntl_signal(SIGINT, $worker->stop(...));
    $worker->run(array_slice($argv, 1));
} catch (Refused $e) {
    report($e->getMessage());
    exit(1);
}
