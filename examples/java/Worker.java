// A worker in plain SQL: posts each job of the queues in its arguments to WORK_URL. Put your own work into handle.
import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.MINUTES;

import java.io.IOException;
import java.net.URI;
import java.net.http.*;
import java.sql.*;
import java.time.Instant;
import java.util.*;
import java.util.concurrent.*;
import java.util.concurrent.locks.ReentrantLock;

public class Worker {
    /** Retries for about eight days. Options that an operator has set with queen.configure win. */
    static final String RETRIES = """
        {"retry_delay_max": "1 day", "retry_jitter": 20, "max_delivery_attempts": 25}""";

    /** What the application has declared stays. A retry_delay_base of ours could exceed its retry_delay_max. */
    static final String DECLARE = """
        SELECT queen.declare_queue(q, 'work', ?::jsonb || coalesce((SELECT declared FROM queen.describe_queues(q)), '{}'))
        FROM unnest(?::text[]) q""";

    static final String TAKE = """
        SELECT message_id, receipt, attempt, queen.idempotency_key(message_id, headers),
            date_part('epoch', visible_until - clock_timestamp()), coalesce(payload, convert_to(message::text, 'UTF8')),
            CASE WHEN payload IS NULL THEN 'application/json' ELSE 'application/octet-stream' END,
            substring(headers ->> 'traceparent' FROM '^[ -~]+$'), substring(headers ->> 'tracestate' FROM '^[ -~]+$'), queue
        FROM queen.dequeue_any(?::text[])""";

    /** A null delay means the queue's. If nobody has set or declared that, this spreads the five attempts over two days. */
    static final String REJECT = """
        queen.retry(?, ?, (SELECT least(?::int, 4) ^ 5 * interval '2 min' FROM queen.describe_queues(?)
            WHERE options @> '{"retry_delay": "exponential", "max_delivery_attempts": 5}'
            AND (options ->> 'retry_delay_max')::interval = '1 min'), ?)""";

    /** The key is the same in every attempt. The lease is in seconds. */
    record Job(Object id, Object receipt, int attempt, Object key, double lease, byte[] body, String contentType,
            String traceparent, String tracestate, String queue) { }

    /** An error that no retry can mend: the job becomes a dead letter at once. */
    static class Permanent extends Exception {
        Permanent(String message) {
            super(message);
        }
    }

    /** A failure that says when to make the next attempt. */
    static class RetryAfter extends Exception {
        final int seconds;

        RetryAfter(String message, int seconds) {
            super(message);
            this.seconds = seconds;
        }
    }

    /** Asks for the job to run again later, without using up an attempt. */
    static class Postponed extends Exception {
        final int seconds;

        Postponed(int seconds) {
            this.seconds = seconds;
        }
    }

    static final HttpClient client = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();

    /** Your work. It is interrupted when the job is cancelled or lost, or the worker has to stop. */
    static void handle(Job job) throws Exception {
        var request = HttpRequest.newBuilder(URI.create(System.getenv("WORK_URL")))
            .POST(HttpRequest.BodyPublishers.ofByteArray(job.body()))
            .header("Content-Type", job.contentType())
            .header("Idempotency-Key", job.key().toString())
            .header("Queen-Attempt", String.valueOf(job.attempt()));
        Optional.ofNullable(job.traceparent()).ifPresent(value -> request.header("traceparent", value));
        Optional.ofNullable(job.tracestate()).ifPresent(value -> request.header("tracestate", value));
        var call = client.sendAsync(request.build(), HttpResponse.BodyHandlers.ofByteArray());
        try {
            var response = call.get(2, MINUTES); // heartbeats would keep a call that hangs alive forever
            int status = response.statusCode();
            byte[] body = response.body();
            String error = "HTTP status " + status + ": " + new String(body, 0, Math.min(body.length, 500), UTF_8);
            var delay = response.headers().firstValue("Retry-After").filter(v -> v.matches("\\d{1,5}")).map(Integer::valueOf);
            if (status == 429) {
                throw new Postponed(Math.max(delay.orElse(1), 1));
            } else if (status == 422) {
                throw new Permanent(error);
            } else if (status >= 300) {
                throw delay.isPresent() ? new RetryAfter(error, delay.get()) : new IOException(error);
            }
        } finally {
            call.cancel(true);
        }
    }

    static final ExecutorService threads = Executors.newCachedThreadPool();
    static final CountDownLatch stopping = new CountDownLatch(1); // opens at SIGTERM
    static final CountDownLatch overdue = new CountDownLatch(1); // opens STOP_TIMEOUT later
    static final ReentrantLock busy = new ReentrantLock(true); // held from taking a job to recording its outcome
    static Connection conn;

    static void log(String text) {
        System.err.println(Instant.now() + " " + text.replaceAll("\\p{Cc}", " "));
    }

    /** The first row of a statement, or null. Reconnects until it succeeds, fails for good, or giveUp opens. */
    static Object[] query(CountDownLatch giveUp, String sql, Object... arguments) throws Exception {
        for (long pause = 100; ; pause = Math.min(2 * pause, 5000)) {
            try {
                return queryOnce(sql, arguments);
            } catch (SQLException e) {
                if (String.valueOf(e.getSQLState()).matches("(22|28|3D|3F|42)...")) {
                    throw e; // bad data or password, no such database or function, a missing right
                }
                log("will be retried: " + e.getMessage());
                if (conn != null) {
                    conn.abort(Runnable::run);
                    conn = null;
                }
                if (giveUp.await(pause, MILLISECONDS)) {
                    return null;
                }
            }
        }
    }

    static Object[] queryOnce(String sql, Object... arguments) throws SQLException {
        if (conn == null) {
            var options = new Properties();
            options.setProperty("prepareThreshold", "0"); // no named prepared statements, for poolers
            options.setProperty("socketTimeout", "60"); // the network may go silent
            conn = DriverManager.getConnection(System.getenv("JDBC_URL"), options);
        }
        try (PreparedStatement statement = conn.prepareStatement(sql)) {
            for (int i = 0; i < arguments.length; i++) {
                statement.setObject(i + 1, arguments[i]);
            }
            ResultSet rows = statement.executeQuery();
            if (!rows.next()) {
                return null;
            }
            Object[] row = new Object[rows.getMetaData().getColumnCount()];
            for (int i = 0; i < row.length; i++) {
                row[i] = rows.getObject(i + 1);
            }
            return row;
        }
    }

    /** Calls a function on a delivery, and says whether the job was still this worker's. */
    static boolean update(Job job, String call, Object... arguments) throws Exception {
        var all = new ArrayList<>(List.of(job.id(), job.receipt()));
        Collections.addAll(all, arguments);
        Object[] row = query(overdue, "SELECT " + call, all.toArray());
        if (row != null && row[0].equals(false)) {
            log(job.id() + " was cancelled, or its lease has ended");
        }
        return row != null && row[0].equals(true);
    }

    /** Handles a job, keeps it hidden from other workers meanwhile, and records the outcome. */
    static void work(Job job) throws Exception {
        Future<?> call = threads.submit(() -> { handle(job); return null; });
        try {
            for (long extended = System.nanoTime(); !finishes(call); ) {
                if (overdue.getCount() == 0) {
                    call.cancel(true);
                    update(job, "queen.requeue(?, ?)"); // uses up no attempt
                    return;
                }
                if (System.nanoTime() - extended > Math.min(job.lease() / 3, 5) * 1e9) {
                    extended = System.nanoTime();
                    if (!update(job, "queen.change_visibility(?, ?, ? * interval '1 s') IS NOT NULL", job.lease())) {
                        return;
                    }
                }
            }
            update(job, "queen.complete(?, ?)");
        } catch (ExecutionException e) {
            recordFailure(job, e.getCause());
        } finally {
            call.cancel(true);
        }
    }

    static boolean finishes(Future<?> call) throws ExecutionException, InterruptedException {
        try {
            call.get(100, MILLISECONDS);
            return true;
        } catch (TimeoutException e) {
            return false;
        }
    }

    static void recordFailure(Job job, Throwable failure) throws Exception {
        if (failure instanceof Postponed later) {
            update(job, "queen.postpone(?, ?, ? * interval '1 s')", later.seconds);
            return;
        }
        String text = failure.toString().replace('\0', '\uFFFD'); // PostgreSQL refuses a text with NUL
        log(job.id() + " failed in attempt " + job.attempt() + ": " + text);
        if (failure instanceof Permanent) {
            update(job, "queen.fail(?, ?, ?)", text);
        } else if (failure instanceof RetryAfter retry) {
            update(job, "queen.retry(?, ?, ? * interval '1 s', ?)", retry.seconds, text);
        } else {
            update(job, REJECT, job.attempt(), job.queue(), text);
        }
    }

    /** Takes a job and works on it; false if there was none. */
    static boolean step(Object queues) throws Exception {
        busy.lock();
        try {
            Object[] row = stopping.getCount() == 0 ? null : query(stopping, TAKE, queues);
            if (row != null) {
                work(new Job(row[0], row[1], (Integer) row[2], row[3], (Double) row[4], (byte[]) row[5],
                    (String) row[6], (String) row[7], (String) row[8], (String) row[9]));
            }
            return row != null;
        } finally {
            busy.unlock();
        }
    }

    static void stop(long timeoutMillis) {
        stopping.countDown();
        try {
            if (!busy.tryLock(timeoutMillis, MILLISECONDS)) {
                overdue.countDown();
                busy.tryLock(5000, MILLISECONDS); // if the server does not answer, the job comes back when its lease ends
            }
        } catch (InterruptedException e) {
            // The process ends anyway.
        }
        Runtime.getRuntime().halt(0); // instead of 143
    }

    public static void main(String[] args) {
        if (args.length == 0 || System.getenv("WORK_URL") == null || System.getenv("JDBC_URL") == null) {
            System.err.println("usage: JDBC_URL=jdbc:postgresql://... WORK_URL=http://... [STOP_TIMEOUT=25] Worker QUEUE...");
            System.exit(1);
        }
        long stopTimeout = (long) (Double.parseDouble(System.getenv().getOrDefault("STOP_TIMEOUT", "25")) * 1000);
        Runtime.getRuntime().addShutdownHook(new Thread(() -> stop(stopTimeout)));
        Object queues = args; // one argument of a statement, not many
        try {
            DriverManager.getDriver(System.getenv("JDBC_URL")); // getConnection's error would show the password
            try {
                query(stopping, DECLARE, RETRIES, queues);
            } catch (SQLException e) { // only a role that is also a producer may declare
                log("cannot declare the queues' retries: " + e.getMessage());
            }
            while (stopping.getCount() > 0) {
                if (!step(queues)) {
                    query(stopping, "CALL queen.wait_any(?::text[])", queues);
                }
            }
        } catch (Throwable e) {
            e.printStackTrace();
            Runtime.getRuntime().halt(1); // exit would run the hook, which ends with 0
        }
    }
}
