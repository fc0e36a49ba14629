<?php
// Posts mails to MAIL_URL, in any order, until it gets SIGTERM: jobs of a work queue.
//
// If a worker dies before it acknowledges, the request is repeated with the same idempotency key.
define('URL', getenv('MAIL_URL') ?: throw new RuntimeException('MAIL_URL is not set'));

// Your work: here an HTTP request. PHP has no threads, so long work has to yield several times a second; short work need not.
function handle(string $key, string $json, ?string $traceparent, ?string $tracestate)
{
    $request = curl_init(URL);
    curl_setopt_array($request, [
        CURLOPT_HTTPHEADER => ['Content-Type: application/json', "Idempotency-Key: $key",
            "traceparent: $traceparent", "tracestate: $tracestate"],
        CURLOPT_POSTFIELDS => $json, CURLOPT_RETURNTRANSFER => true, CURLOPT_TIMEOUT => 120,
    ]);
    $requests = curl_multi_init();
    curl_multi_add_handle($requests, $request);
    while (curl_multi_exec($requests, $running) === CURLM_OK && $running) {
        yield;
        curl_multi_select($requests, 0.2);
    }
    $status = curl_getinfo($request, CURLINFO_RESPONSE_CODE);
    if (curl_multi_info_read($requests)['result'] !== CURLE_OK || $status >= 300) {
        throw new RuntimeException(curl_error($request) ?: "HTTP status $status: " . curl_multi_getcontent($request));
    }
}

function run(PDO $db, object $job, string $sql, mixed ...$values): void
{
    $statement = $db->prepare($sql);
    $statement->execute([$job->message_id, $job->receipt, ...$values]);
    if (!$statement->rowCount()) {
        throw new RuntimeException('the visibility timeout has expired');
    }
}

// The error's text without what PostgreSQL refuses: NUL, and bytes that are not UTF-8.
function storable(Throwable $e): string
{
    return str_replace("\0", "\u{FFFD}", json_decode(json_encode($e->getMessage(), JSON_INVALID_UTF8_SUBSTITUTE)));
}

// Handles a job and keeps it hidden from other workers meanwhile, or waits for one.
function work(PDO $db, bool &$stopping): void
{
    pcntl_signal(SIGTERM, function () use (&$stopping) { $stopping = true; });
    $job = $db->query("SELECT *, queen.idempotency_key(message_id, headers) AS key,
        headers ->> 'traceparent' AS traceparent, headers ->> 'tracestate' AS tracestate,
        date_part('epoch', visible_until - clock_timestamp()) AS seconds FROM queen.dequeue('mails')")->fetchObject();
    if (!$job) {
        pcntl_signal(SIGTERM, SIG_DFL); // PHP would not run a handler until the wait is over
        if (!$stopping) {
            $db->exec("CALL queen.wait('mails')");
        }
        return;
    }
    $began = $extended = microtime(true);
    try {
        foreach (handle($job->key, $job->message, $job->traceparent, $job->tracestate) ?? [] as $_) {
            if ($stopping && microtime(true) - $began > 0.2) { // another worker takes over at once
                $db->prepare('SELECT queen.requeue(?, ?)')->execute([$job->message_id, $job->receipt]);
                return;
            }
            if (microtime(true) - $extended > $job->seconds / 3) {
                $extended = microtime(true);
                run($db, $job, 'SELECT 1 WHERE queen.change_visibility(?, ?, ?) IS NOT NULL', "$job->seconds s");
            }
        }
    } catch (Throwable $e) {
        error_log(date('c') . " $job->message_id failed: {$e->getMessage()}");
        run($db, $job, 'SELECT queen.reject(?, ?, ?)', storable($e));
        return;
    }
    run($db, $job, 'SELECT 1 WHERE queen.acknowledge(?, ?)');
}

$stopping = false;
pcntl_async_signals(true);
while (!$stopping) {
    try {
        // emulated prepared statements work through poolers, too
        $db ??= new PDO('pgsql:', options: [PDO::ATTR_EMULATE_PREPARES => true]);
        work($db, $stopping);
    } catch (Throwable $e) { // the server restarts, or the job went to another worker
        error_log(date('c') . " will be retried: {$e->getMessage()}");
        unset($db, $e); // disconnects; the exception's trace may refer to the connection, too
        usleep(200000);
    }
}
