<?php
// php producer.php N: N payments, each with a message for the booking workers and a job for the mail workers.

// The payment and its messages are committed together, or not at all.
function pay(PDO $db, int $payment, string $customer, ?float $amount, array $trace): void
{
    $message = json_encode(['id' => $payment, 'amount' => $amount]);
    $db->beginTransaction();
    $db->prepare("SELECT set_config('queen.traceparent', ?, true), set_config('queen.tracestate', ?, true)")->execute($trace);
    $db->prepare('INSERT INTO payments VALUES (?, ?, ?)')->execute([$payment, $customer, $amount]);
    $db->prepare("SELECT queen.push('payments', ?, partition => ?)")->execute([$message, $customer]);
    $db->prepare("SELECT queen.enqueue('mails', ?)")->execute([$message]);
    $db->commit();
}

$trace = [getenv('TRACEPARENT') ?: '', getenv('TRACESTATE') ?: '']; // in a web application, the current request's headers
$db = new PDO('pgsql:', options: [PDO::ATTR_EMULATE_PREPARES => true]);
for ($n = 0; $n < (int) $argv[1]; $n++) {
    pay($db, $n, 'customer-' . $n % 10, $n === 7 ? null : $n + 0.5, $trace);
}
