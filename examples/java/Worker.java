// A worker in plain SQL: posts each job of the queues in its arguments to WORK_URL. Put your own work into handle.
// The page "Writing a worker" of queen's manual explains the rest.
import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.stream.Collectors.joining;

import com.sun.net.httpserver.*;
import java.io.IOException;
import java.lang.management.ManagementFactory;
import java.net.*;
import java.net.http.*;
import java.sql.*;
import java.time.Instant;
import java.util.*;
import java.util.concurrent.*;
import java.util.concurrent.atomic.*;
import java.util.regex.Pattern;
import org.postgresql.PGConnection;

public class Worker {
    // ---- your work ----

    static final long DEFAULT_TIME_LIMIT_MS = 120_000; // for queues without the option time_limit

    /** The key is the same in every attempt. */
    record Job(String queue, String id, int attempt, String key, byte[] body, String contentType,
            String traceparent, String tracestate) { }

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

        Postponed(String reason, int seconds) {
            super(reason);
            this.seconds = seconds;
        }
    }

    static final HttpClient client = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();

    /** It is interrupted when the job is out of time, cancelled or lost, or the worker has to stop. */
    static void handle(Job job) throws Exception {
        var request = HttpRequest.newBuilder(URI.create(System.getenv("WORK_URL")))
            .POST(HttpRequest.BodyPublishers.ofByteArray(job.body()))
            .header("Content-Type", job.contentType())
            .header("Idempotency-Key", job.key())
            .header("Queen-Attempt", String.valueOf(job.attempt()));
        Optional.ofNullable(job.traceparent()).ifPresent(value -> request.header("traceparent", value));
        Optional.ofNullable(job.tracestate()).ifPresent(value -> request.header("tracestate", value));
        var call = client.sendAsync(request.build(), HttpResponse.BodyHandlers.ofByteArray());
        try {
            var response = call.get();
            int status = response.statusCode();
            byte[] body = response.body();
            String error = "HTTP status " + status + ": " + new String(body, 0, Math.min(body.length, 500), UTF_8);
            var delay = response.headers().firstValue("Retry-After").filter(v -> v.matches("\\d{1,5}")).map(Integer::valueOf);
            if (status == 429) {
                throw new Postponed(error, Math.max(delay.orElse(1), 1));
            } else if (status == 422) {
                throw new Permanent(error);
            } else if (status >= 300) {
                throw delay.isPresent() ? new RetryAfter(error, delay.get()) : new IOException(error);
            }
        } finally {
            call.cancel(true);
        }
    }

    // ---- the worker ----

    static final long started = System.nanoTime();
    static volatile long overdueAt = Long.MAX_VALUE; // STOP_TIMEOUT after SIGTERM
    static String[] queues;

    /** In milliseconds since the start. */
    static long now() {
        return (System.nanoTime() - started) / 1_000_000;
    }

    static boolean stopping() {
        return overdueAt != Long.MAX_VALUE;
    }

    static void log(String text) {
        System.err.println(Instant.now() + " " + text.replaceAll("\\p{Cc}", " "));
    }

    /** The calls, each with a deadline. One that fails returns null, and its connection is replaced. */
    static class Protocol {
        /** Java has no JSON parser, so the server flattens a result, with its only answer or delivery, into rows. */
        static final String FLATTENED = """
            SELECT key, value FROM queen.%s r, jsonb_each_text(r::jsonb
                || coalesce(r #> '{answers,0}', r #> '{deliveries,0}', '{}')::jsonb || jsonb_build_object(
                    'traceparent', substring((r #>> '{deliveries,0,headers}')::json ->> 'traceparent' FROM '^[ -~]+$'),
                    'tracestate', substring((r #>> '{deliveries,0,headers}')::json ->> 'tracestate' FROM '^[ -~]+$')))""";

        static final Executor logger = Executors.newSingleThreadExecutor(); // a blocked log must not hold up heartbeats
        static final UUID worker = UUID.randomUUID();
        static final AtomicBoolean declared = new AtomicBoolean();
        static final AtomicReference<String> trouble = new AtomicReference<>("starting"); // why the last call failed

        final Set<String> logged = new HashSet<>(Set.of("[]")); // the problems of queues, which every result repeats
        Connection conn;
        int takes;
        boolean unanswered; // the last take may have taken a job that never arrived
        SQLException refused; // why the last call failed, if the error is permanent

        Map<String, String> declare(Map<String, ?> declaration, Map<String, ?> options) {
            return call(30, FLATTENED.formatted("worker_declare(?, ?::jsonb, ?::jsonb)"), json(declaration), options);
        }

        Map<String, String> report(List<?> reports, Map<String, ?> options) {
            var all = new HashMap<String, Object>(options);
            all.putIfAbsent("state", stopping() ? "stopping" : null);
            all.put("unanswered", unanswered ? List.of(takes) : null);
            var result = call(30, FLATTENED.formatted("worker_report(?, ?::json, ?::jsonb)"), json(reports), all);
            unanswered &= result == null;
            return result;
        }

        Map<String, String> take() {
            if (unanswered && report(List.of(), Map.of()) == null) {
                return null;
            }
            takes = takes % Integer.MAX_VALUE + 1;
            var result = call(30, FLATTENED.formatted("worker_take(?, ?::text[], options => ?::jsonb)"), queues,
                Map.of("take", takes));
            unanswered = result == null;
            return result;
        }

        Map<String, String> await(String[] watched) {
            return call(60, "CALL queen.worker_wait(?, ?::text[], timeout => '30 s', options => ?::jsonb)", watched, Map.of());
        }

        Map<String, String> call(int seconds, String sql, Object argument, Map<String, ?> options) {
            try (PreparedStatement statement = connection().prepareStatement(sql)) {
                var all = new HashMap<String, Object>(options);
                all.put("backend_pid", conn.unwrap(PGConnection.class).getBackendPID());
                conn.setNetworkTimeout(Runnable::run, seconds * 1000);
                statement.setObject(1, worker);
                statement.setObject(2, argument);
                statement.setString(3, json(all));
                var result = read(statement.executeQuery());
                refused = null;
                trouble.set(null);
                if (result.containsKey("declare")) {
                    declared.set(false);
                }
                if (logged.add(result.getOrDefault("problems", "[]"))) {
                    logger.execute(() -> log("problems with queues: " + result.get("problems")));
                }
                return result;
            } catch (SQLException e) {
                failed(e);
                return null;
            }
        }

        Connection connection() throws SQLException {
            if (conn == null) {
                var options = new Properties(); // a prepareThreshold of 0 avoids named prepared statements, for poolers
                options.putAll(Map.of("prepareThreshold", "0", "socketTimeout", "10", "targetServerType", "primary"));
                conn = DriverManager.getConnection(System.getenv("JDBC_URL"), options);
            }
            return conn;
        }

        static Map<String, String> read(ResultSet rows) throws SQLException {
            var result = new HashMap<String, String>();
            while (rows.next()) {
                if (rows.getMetaData().getColumnCount() == 2) {
                    result.put(rows.getString(1), rows.getString(2));
                } else { // a CALL cannot be flattened, but only two of its fields matter
                    var fields = Pattern.compile("[{,]\\s*\"(declare|ready)\"\\s*:\\s*(true|\\[\\s*\\{)").matcher(rows.getString(1));
                    fields.results().forEach(field -> result.put(field.group(1), "true"));
                }
            }
            return result;
        }

        void failed(SQLException e) {
            // A bad name or password, no such database or extension, a missing right.
            refused = String.valueOf(e.getSQLState()).matches("22023|(28|3D|3F|42)...") ? e : null;
            String reason = e.toString();
            if (!reason.equals(trouble.getAndSet(reason))) {
                logger.execute(() -> log(reason));
            }
            try (Connection broken = conn) {
                conn = null;
            } catch (SQLException ignored) {
                // It is replaced anyway.
            }
        }

        /** In ASCII, which a database of any encoding accepts. */
        static String json(Object value) {
            if (value instanceof Map<?, ?> map) {
                return map.keySet().stream().map(key -> json(key) + ":" + json(map.get(key))).collect(joining(",", "{", "}"));
            } else if (value instanceof List<?> list) {
                return list.stream().map(Protocol::json).collect(joining(",", "[", "]"));
            } else if (value instanceof String text) {
                return text.chars()
                    .mapToObj(c -> c < ' ' || c > '~' || c == '"' || c == '\\' ? "\\u%04x".formatted(c) : Character.toString(c))
                    .collect(joining("", "\"", "\""));
            }
            return String.valueOf(value);
        }
    }

    /** /live and /ready for an orchestrator. */
    static class Health {
        static volatile long turnedAt;

        static void serve(String address) throws IOException {
            int colon = address.lastIndexOf(':'), port = Integer.parseInt(address.substring(colon + 1));
            var server = HttpServer.create(new InetSocketAddress(colon > 0 ? address.substring(0, colon) : "0.0.0.0", port), 0);
            server.createContext("/live", exchange -> answer(exchange, null));
            server.createContext("/ready", exchange -> answer(exchange, stopping() ? "stopping" : Protocol.trouble.get()));
            server.setExecutor(Executors.newCachedThreadPool()); // a silent client must not hold up the others
            server.start();
        }

        static void answer(HttpExchange exchange, String trouble) throws IOException {
            String reason = now() - turnedAt > 300_000 ? "the loop is stuck" : trouble;
            try (exchange) {
                exchange.sendResponseHeaders(reason == null ? 200 : 503, 0);
                exchange.getResponseBody().write(Objects.toString(reason, "ok").getBytes(UTF_8));
            }
        }
    }

    /** Heartbeats and outcomes. */
    record Leases(Protocol db) {
        /** The answer has an empty status if the call has failed. */
        Map<String, String> report(Map<String, String> delivery, Map<String, ?> outcome) {
            Health.turnedAt = now();
            var report = new HashMap<String, Object>(outcome);
            report.putAll(Map.of("id", delivery.get("id"), "lease", delivery.get("lease")));
            return Objects.requireNonNullElse(db.report(List.of(report), Map.of()), Map.of("status", ""));
        }

        Map<String, String> extend(Map<String, String> delivery) {
            return report(delivery, Map.of("outcome", "extend"));
        }

        /** Records an outcome, however long that takes. */
        void settle(Map<String, String> delivery, Map<String, Object> outcome) throws InterruptedException {
            Map<String, String> answer;
            while (Set.of("", "locked").contains((answer = report(delivery, outcome)).get("status"))) {
                Thread.sleep(500);
                if (answer.get("status").equals("locked")) {
                    extend(delivery);
                }
            }
            if (answer.containsKey("error")) {
                log(delivery.get("id") + ": the server refused a part of the report: " + answer.get("error"));
            }
            if (!answer.get("status").equals("done") || outcome.containsKey("error")) {
                log("%s, attempt %s: %s (%s)".formatted(delivery.get("id"), delivery.get("attempt"),
                    outcome.getOrDefault("error", outcome.get("outcome")), answer.get("status")));
            }
        }
    }

    /** A second connection that always waits, so that the server notices if the process dies. */
    static class Waiter {
        final BlockingQueue<Boolean> ready = new ArrayBlockingQueue<>(1); // signals that idle has become false
        volatile boolean idle, closed;

        Void run() throws InterruptedException {
            for (var db = new Protocol(); !closed; ) {
                var result = db.await(idle ? queues : new String[0]);
                if (result == null || result.containsKey("ready")) {
                    idle = false;
                    ready.offer(true);
                }
                Thread.sleep(result == null ? 1000 : 0);
            }
            return null;
        }
    }

    /** Runs a handler. A new thread for each job keeps thread-local values apart. */
    static class Attempt extends Thread {
        static final long GRACE_MS = 2000; // for a handler that has been interrupted
        static final Set<String> running = ConcurrentHashMap.newKeySet(); // the ids of jobs

        final CompletableFuture<Map<String, Object>> cause = new CompletableFuture<>(), outcome = new CompletableFuture<>();
        final Job job;

        Attempt(Map<String, String> d) {
            boolean isJson = d.containsKey("message");
            job = new Job(d.get("queue"), d.get("id"), Integer.parseInt(d.get("attempt")),
                d.getOrDefault("idempotency_key", d.get("id")),
                isJson ? d.get("message").getBytes(UTF_8) : Base64.getDecoder().decode(d.get("payload")),
                isJson ? "application/json" : "application/octet-stream", d.get("traceparent"), d.get("tracestate"));
        }

        @Override
        public void run() {
            Map<String, Object> result;
            try {
                handle(job);
                result = Map.of("outcome", "complete");
            } catch (Postponed e) {
                result = Map.of("outcome", "postpone", "error", String.valueOf(e.getMessage()), "delay", e.seconds);
            } catch (RetryAfter e) {
                result = Map.of("outcome", "retry", "error", e.toString(), "delay", e.seconds);
            } catch (Throwable e) {
                result = cause.getNow(Map.of("outcome", e instanceof Permanent ? "fail" : "retry", "error", e.toString()));
            }
            running.remove(job.id());
            outcome.complete(result);
        }

        void cancel(String as, String reason) {
            if (cause.complete(Map.of("outcome", as, "error", reason))) {
                interrupt();
                outcome.completeOnTimeout(cause.join(), GRACE_MS, MILLISECONDS);
            }
        }

        boolean endsWithin(long millis) {
            return outcome.thenApply(result -> true).completeOnTimeout(false, millis, MILLISECONDS).join();
        }
    }

    /** Takes one job at a time, and runs it. */
    static class Loop {
        final ScheduledExecutorService threads = Executors.newScheduledThreadPool(2);
        final Protocol db = new Protocol();
        final Leases leases = new Leases(db);
        final Waiter waiter = new Waiter();
        volatile long leaseEnd;
        long declareAt;
        boolean repeat;

        void run() throws InterruptedException {
            threads.submit(waiter::run);
            while (!stopping()) {
                Health.turnedAt = now();
                if (declare() && !waiter.idle && step()) {
                    continue;
                }
                if (db.refused != null && !repeat) { // a worker that has once worked keeps trying
                    log("cannot start: " + db.refused.getMessage());
                    exit(1);
                }
                waiter.ready.poll(1000, MILLISECONDS);
            }
            waiter.closed = true;
            threads.schedule(() -> exit(0), 5000, MILLISECONDS); // no outcome is left to wait for
            db.report(List.of(), Map.of("state", "stopped"));
        }

        /** Declares the worker if that is due; false if the call has failed. */
        boolean declare() {
            if (now() < declareAt || Protocol.declared.getAndSet(true)) {
                return true;
            }
            var process = ManagementFactory.getRuntimeMXBean(); // its name is pid@host
            var result = db.declare(
                Map.of("name", "worker", "host", process.getName().replaceFirst(".*@", ""), "pid", process.getPid(),
                    "library", "java", "version", "1", "slots", 1,
                    "sources", Arrays.stream(queues).map(queue -> Map.of("queue", queue)).toList()),
                Map.of("repeat", repeat, "uptime", now() / 1000));
            if (result != null && result.containsKey("done")) {
                repeat = true;
            } else {
                Protocol.declared.set(false);
            }
            declareAt = result == null ? 0 : now() + 1000;
            return result != null;
        }

        /** Works on a job, or else has the waiter watch the queues; false if a call has failed. */
        boolean step() throws InterruptedException {
            var result = db.take();
            if (result != null && result.containsKey("lease")) {
                leases.settle(result, work(result));
            } else if (result != null && !result.containsKey("more")) {
                waiter.idle = true;
                if ((result = db.report(List.of(), Map.of("wake", true))) == null) {
                    waiter.idle = false;
                }
            }
            return result != null;
        }

        /** Runs the handler, extends the lease meanwhile, and returns the outcome. */
        Map<String, Object> work(Map<String, String> delivery) {
            if (stopping()) {
                return Map.of("outcome", "requeue");
            }
            if (!Attempt.running.add(delivery.get("id"))) {
                return Map.of("outcome", "requeue", "delay", 5, "error", "an earlier attempt is still running");
            }
            long began = now(), heartbeat = Long.parseLong(delivery.get("heartbeat_ms"));
            long limit = Optional.ofNullable(delivery.get("time_limit_ms")).map(Long::valueOf).orElse(DEFAULT_TIME_LIMIT_MS);
            leaseEnd = began + Long.parseLong(delivery.get("lease_ms"));
            var attempt = new Attempt(delivery);
            attempt.start();
            var watch = threads.scheduleWithFixedDelay(() -> { // on another thread, because a heartbeat may hang
                if (now() >= began + limit) {
                    attempt.cancel("retry", "the time limit of " + limit + " ms was exceeded");
                } else if (now() >= Math.min(overdueAt, leaseEnd)) {
                    attempt.cancel("interrupt", overdueAt < leaseEnd ? "the worker had to stop" : "the lease has expired");
                }
            }, 100, 100, MILLISECONDS);
            for (long pause = heartbeat; !attempt.endsWithin(pause); ) {
                var answer = leases.extend(delivery);
                switch (answer.get("status")) {
                    case "", "locked" -> pause = Math.min(pause, 500);
                    case "held" -> {
                        pause = heartbeat;
                        leaseEnd = now() + Long.parseLong(answer.get("lease_ms"));
                        declare();
                    }
                    default -> attempt.cancel("interrupt", "the job is no longer this worker's");
                }
            }
            watch.cancel(false);
            return attempt.outcome.join();
        }

        /** The shutdown hook, which keeps the process alive until the loop has ended. */
        void stop(long timeoutMillis) {
            overdueAt = now() + timeoutMillis;
            waiter.ready.offer(true);
            // If the server does not answer, the job comes back when its lease ends.
            exit(new CompletableFuture<Integer>().completeOnTimeout(0, timeoutMillis + 5000, MILLISECONDS).join());
        }
    }

    static void exit(int status) {
        Runtime.getRuntime().halt(status); // System.exit would wait for the shutdown hook
    }

    public static void main(String[] args) {
        if (args.length == 0 || System.getenv("WORK_URL") == null || System.getenv("JDBC_URL") == null) {
            System.err.println("usage: JDBC_URL=jdbc:postgresql://... WORK_URL=http://... [STOP_TIMEOUT=25] "
                + "[QUEEN_HEALTH=[HOST:]PORT] Worker QUEUE...");
            exit(1);
        }
        try {
            queues = args;
            long stopTimeout = (long) (Double.parseDouble(System.getenv().getOrDefault("STOP_TIMEOUT", "25")) * 1000);
            var loop = new Loop();
            Runtime.getRuntime().addShutdownHook(new Thread(() -> loop.stop(stopTimeout)));
            DriverManager.getDriver(System.getenv("JDBC_URL")); // getConnection's error would show the password
            if (!System.getenv().getOrDefault("QUEEN_HEALTH", "").isEmpty()) {
                Health.serve(System.getenv("QUEEN_HEALTH"));
            }
            loop.run();
            exit(0);
        } catch (Throwable e) {
            e.printStackTrace();
            exit(1);
        }
    }
}
