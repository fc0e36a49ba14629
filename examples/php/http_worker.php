<?php
// Posts payments to WEBHOOK_URL, each customer's in order, until it gets SIGTERM: a log queue with leases.
//
// If a worker dies before it acknowledges, the request is repeated with the same idempotency key.
define('URL', getenv('WEBHOOK_URL') ?: throw new RuntimeException('WEBHOOK_URL is not set'));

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

// The error's text without what PostgreSQL refuses: NUL, and bytes that are not UTF-8.
function storable(Throwable $e): string
{
    return str_replace("\0", "\u{FFFD}", json_decode(json_encode($e->getMessage(), JSON_INVALID_UTF8_SUBSTITUTE)));
}

// Handles a message and extends its lease meanwhile, or waits for one.
function work(PDO $db, bool &$stopping): void
{
    pcntl_signal(SIGTERM, function () use (&$stopping) { $stopping = true; });
    $row = $db->query("SELECT *, queen.idempotency_key(message_id, headers) AS key,
        headers ->> 'traceparent' AS traceparent, headers ->> 'tracestate' AS tracestate,
        date_part('epoch', lease_until - clock_timestamp()) AS seconds FROM queen.pop('payments', 'webhooks')")->fetchObject();
    if (!$row) {
        pcntl_signal(SIGTERM, SIG_DFL); // PHP would not run a handler until the wait is over
        if (!$stopping) {
            $db->exec("CALL queen.wait('payments', 'webhooks')");
        }
        return;
    }
    $began = $extended = microtime(true);
    try {
        foreach (handle($row->key, $row->message, $row->traceparent, $row->tracestate) ?? [] as $_) {
            if ($stopping && microtime(true) - $began > 0.2) { // another worker takes over at once
                $db->prepare('SELECT queen.release(?)')->execute([$row->lease]);
                return;
            }
            if (microtime(true) - $extended > $row->seconds / 3) {
                $extended = microtime(true);
                $db->prepare('SELECT queen.extend(?)')->execute([$row->lease]);
            }
        }
    } catch (Throwable $e) {
        error_log(date('c') . " $row->message_id failed: {$e->getMessage()}");
        $db->prepare('SELECT queen.nack(?, error => ?)')->execute([$row->lease, storable($e)]);
        return;
    }
    $db->prepare('SELECT queen.ack(?)')->execute([$row->lease]);
}

$stopping = false;
pcntl_async_signals(true);
while (!$stopping) {
    try {
        // emulated prepared statements work through poolers, too
        $db ??= new PDO('pgsql:', options: [PDO::ATTR_EMULATE_PREPARES => true]);
        work($db, $stopping);
    } catch (Throwable $e) { // the server restarts, or the lease is lost
        error_log(date('c') . " will be retried: {$e->getMessage()}");
        unset($db, $e); // disconnects; the exception's trace may refer to the connection, too
        usleep(200000);
    }
}
