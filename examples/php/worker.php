<?php
// Books payments until it gets SIGTERM. The environment names the server: PGHOST, PGDATABASE and so on.

// Your work. What it writes is committed with the message, or not at all.
function handle(PDO $db, array $message, ?string $traceparent): void
{
    $db->prepare('INSERT INTO bookings VALUES (?, ?, ?)')->execute([$message['id'], $message['amount'], $traceparent]);
}

// Takes messages and handles them in one transaction, or waits for some.
function work(PDO $db): void
{
    $db->beginTransaction();
    $rows = $db->query("SELECT message, headers ->> 'traceparent'
        FROM queen.pop('payments', 'billing', max_messages => 100, auto_ack => true)")->fetchAll();
    foreach ($rows as [$message, $traceparent]) {
        handle($db, json_decode($message, true), $traceparent);
    }
    $db->commit();
    if (!$rows) {
        $db->exec("CALL queen.wait('payments', 'billing')");
    }
}

// PHP runs no signal handler during a query, so there is none: SIGTERM ends the process, and an unfinished batch is redelivered.
while (true) {
    try {
        // emulated prepared statements work through poolers, too
        $db ??= new PDO('pgsql:', options: [PDO::ATTR_EMULATE_PREPARES => true]);
        work($db);
    } catch (Throwable $e) { // a message failed, or the server restarts
        error_log(date('c') . " will be retried: {$e->getMessage()}");
        unset($db, $e); // disconnects and rolls back; the exception's trace may refer to the connection, too
        usleep(200000);
    }
}
