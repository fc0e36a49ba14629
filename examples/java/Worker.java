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
import java.util.regex.*;
import java.util.stream.Stream;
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

    static final UUID worker = UUID.randomUUID();
    static final long started = System.nanoTime();
    static final Executor logger = Executors.newSingleThreadExecutor(); // a blocked log must not hold up the loop
    static volatile long overdueAt = Long.MAX_VALUE; // STOP_TIMEOUT after SIGTERM
    static volatile long turnedAt; // when the loop's last round began
    static volatile String trouble = "starting"; // why the last call failed, or null

    /** In milliseconds since the start. */
    static long now() {
        return (System.nanoTime() - started) / 1_000_000;
    }

    static boolean stopping() {
        return overdueAt != Long.MAX_VALUE;
    }

    static void log(String text) {
        logger.execute(() -> System.err.println(Instant.now() + " " + text.replaceAll("\\p{Cc}", " ")));
    }

    /** Repeats one call, which states all that the worker holds, and returns its next job. */
    static class Loop {
        final String[] queues;
        final Session db = new Session(), waker = new Session();
        final ScheduledExecutorService wakerThread = Executors.newSingleThreadScheduledExecutor();
        final List<Lease> held = new ArrayList<>();
        final Set<Json> logged = new HashSet<>(); // the problems of queues, which every result repeats
        volatile CompletableFuture<Void> due = new CompletableFuture<>(); // completed when the next call is due
        volatile boolean busy, calling, pooled; // busy: the only slot is taken
        long take, seen;
        boolean mustDeclare = true, repeat;

        Loop(String[] queues) {
            this.queues = queues;
        }

        void run() {
            wakerThread.scheduleWithFixedDelay(this::wake, 5000, 5000, MILLISECONDS);
            while (true) {
                turnedAt = now();
                due = new CompletableFuture<>();
                String state = !stopping() ? "working" : busy || !held.isEmpty() ? "stopping" : "stopped";
                long rest = 500;
                try {
                    rest = round(state);
                } catch (SQLException e) {
                    failed(e);
                }
                if (state.equals("stopped")) {
                    return;
                }
                due.copy().completeOnTimeout(null, rest, MILLISECONDS).join();
            }
        }

        /** Returns how long the loop may rest. */
        long round(String state) throws SQLException {
            if (mustDeclare) {
                declare();
            }
            int slots = busy ? 0 : 1, timeout = held.isEmpty() ? 30 : 5;
            String reports = Json.write(held.stream().map(Lease::report).toList());
            long sentAt = now();
            try {
                calling = true;
                due.thenRunAsync(this::wake, wakerThread);
                Json result = db.call("CALL queen.worker_wait(?, options => ?::jsonb, queues => ?::text[], slots => ?, "
                        + "reports => ?::json, timeout => ?::interval)",
                    timeout, Map.of("take", ++take, "seen", seen, "state", state), queues, slots, reports, timeout + " s");
                seen = take;
                mustDeclare = result.containsKey("declare");
                absorb(result, sentAt);
                return result.number("again_ms", 0);
            } finally {
                calling = false;
            }
        }

        void declare() throws SQLException {
            var process = ManagementFactory.getRuntimeMXBean(); // its name is pid@host
            Json result = db.call("SELECT queen.worker_declare(?, options => ?::jsonb, declaration => ?::jsonb)", 0,
                Map.of("repeat", repeat, "uptime", now() / 1000),
                Json.write(Map.of("name", "worker", "host", process.getName().replaceFirst(".*@", ""), "pid", process.getPid(),
                    "library", "java", "version", "1", "slots", 1,
                    "sources", Arrays.stream(queues).map(queue -> Map.of("queue", queue)).toList())));
            mustDeclare = false;
            repeat |= result.containsKey("done");
            absorb(result, now());
        }

        void absorb(Json result, long sentAt) {
            trouble = null;
            pooled = result.containsKey("pooled");
            result.list("problems").stream().filter(logged::add)
                .forEach(problem -> log("queue " + problem.text("queue") + ": " + problem.text("error")));
            var reported = List.copyOf(held).iterator();
            for (Json answer : result.list("answers")) {
                Lease lease = reported.next();
                if (answer.containsKey("lease_ms")) {
                    lease.expiresAt = sentAt + answer.number("lease_ms", 0);
                }
                if (!Set.of("held", "locked").contains(answer.text("status"))) {
                    held.remove(lease);
                    lease.stop("interrupt", "the job is no longer this worker's");
                    lease.logEnd(answer);
                }
            }
            result.list("deliveries").forEach(delivery -> start(new Lease(delivery, sentAt)));
        }

        void start(Lease lease) {
            held.add(lease);
            busy = true;
            lease.outcome.thenRun(this::finish);
            lease.start();
        }

        void finish() {
            busy = false;
            hurry();
        }

        void hurry() {
            due.complete(null);
        }

        /** Ends a sleeping call if the next one is due. Behind a pooler, regular wakes show the server that it lives. */
        void wake() {
            try {
                if (calling && (due.isDone() || pooled)) {
                    waker.call("SELECT queen.worker_report(?, NULL, ?::jsonb)", 0, Map.of("wake", true));
                }
            } catch (SQLException ignored) {
                // The next wake follows in five seconds.
            }
        }

        /** A worker that has once worked keeps trying, even after a bad name or password, or without a right. */
        void failed(SQLException e) {
            if (!repeat && String.valueOf(e.getSQLState()).matches("22023|(28|3D|3F|42)...")) {
                System.err.println("cannot start: " + e.getMessage());
                exit(1);
            } else if (!e.toString().equals(trouble)) {
                log(trouble = e.toString());
            }
        }

        /** The shutdown hook, which keeps the process alive until the loop has ended. */
        void stop(long timeoutMillis) {
            overdueAt = now() + timeoutMillis;
            hurry();
            // If the server does not answer, the job comes back when its lease ends.
            exit(new CompletableFuture<Integer>().completeOnTimeout(0, timeoutMillis + 5000, MILLISECONDS).join());
        }
    }

    /** A job that the worker holds until the server has recorded its outcome. */
    static class Lease {
        static final ScheduledExecutorService clock = Executors.newSingleThreadScheduledExecutor();
        static final Set<String> running = ConcurrentHashMap.newKeySet(); // the ids of jobs whose handlers have not returned

        final CompletableFuture<Map<String, Object>> cause = new CompletableFuture<>(), outcome = new CompletableFuture<>();
        final Thread handler = new Thread(this::run); // a new one for each job keeps thread-local values apart
        final Json delivery;
        final String id;
        volatile long expiresAt;

        Lease(Json delivery, long sentAt) {
            this.delivery = delivery;
            id = delivery.text("id");
            expiresAt = sentAt + delivery.number("lease_ms", 0);
        }

        Map<String, Object> report() {
            var report = new HashMap<>(outcome.getNow(Map.of("outcome", "extend")));
            report.putAll(Map.of("id", id, "lease", delivery.text("lease")));
            return report;
        }

        void start() {
            if (stopping() || now() >= expiresAt) {
                outcome.complete(Map.of("outcome", "requeue"));
            } else if (!running.add(id)) {
                outcome.complete(Map.of("outcome", "requeue", "delay", 5, "error", "an earlier attempt is still running"));
            } else {
                long began = now(), limit = delivery.number("time_limit_ms", DEFAULT_TIME_LIMIT_MS);
                var watch = clock.scheduleWithFixedDelay(() -> {
                    if (now() >= began + limit) {
                        stop("retry", "the time limit of " + limit + " ms was exceeded");
                    } else if (now() >= Math.min(overdueAt, expiresAt)) {
                        stop("interrupt", overdueAt < expiresAt ? "the worker had to stop" : "the lease has expired");
                    }
                }, 100, 100, MILLISECONDS);
                outcome.thenRun(() -> watch.cancel(false));
                handler.start();
            }
        }

        void run() {
            Map<String, Object> result = Map.of("outcome", "complete");
            try {
                handle(job());
            } catch (Postponed e) {
                result = Map.of("outcome", "postpone", "error", String.valueOf(e.getMessage()), "delay", e.seconds);
            } catch (RetryAfter e) {
                result = Map.of("outcome", "retry", "error", e.toString(), "delay", e.seconds);
            } catch (Throwable e) {
                result = cause.getNow(Map.of("outcome", e instanceof Permanent ? "fail" : "retry", "error", e.toString()));
            }
            running.remove(id);
            outcome.complete(result);
        }

        Job job() {
            String message = delivery.text("message"), key = Objects.toString(delivery.text("idempotency_key"), id);
            Json headers = Json.read(Objects.toString(delivery.text("headers"), "{}"));
            headers.values().removeIf(value -> !value.toString().matches("[ -~]+")); // HTTP would refuse them
            return new Job(delivery.text("queue"), id, (int) delivery.number("attempt", 1), key,
                message != null ? message.getBytes(UTF_8) : Base64.getDecoder().decode(delivery.text("payload")),
                message != null ? "application/json" : "application/octet-stream",
                headers.text("traceparent"), headers.text("tracestate"));
        }

        /** Interrupts the handler, and leaves it behind if it goes on for two seconds. */
        void stop(String as, String reason) {
            if (!outcome.isDone() && cause.complete(Map.of("outcome", as, "error", reason))) {
                handler.interrupt();
                outcome.completeOnTimeout(cause.join(), 2000, MILLISECONDS);
            }
        }

        void logEnd(Json answer) {
            String reason = (report().getOrDefault("error", "") + " " + answer.getOrDefault("error", "")).strip();
            if (!answer.text("status").equals("done") || !reason.isEmpty()) {
                log("%s, attempt %d: %s %s".formatted(id, delivery.number("attempt", 1), answer.text("status"), reason));
            }
        }
    }

    /** A connection that is opened when it is needed, and replaced after any failure. */
    static class Session {
        Connection conn;

        /** Passes the worker's id, the options, and then the arguments. The statement may sleep for timeout seconds. */
        Json call(String sql, int timeout, Map<String, ?> options, Object... arguments) throws SQLException {
            if (conn == null) {
                var settings = new Properties(); // a prepareThreshold of 0 avoids named prepared statements, for poolers
                settings.putAll(Map.of("prepareThreshold", "0", "socketTimeout", "10", "targetServerType", "primary"));
                conn = DriverManager.getConnection(System.getenv("JDBC_URL"), settings);
            }
            try (PreparedStatement statement = conn.prepareStatement(sql)) {
                var all = new HashMap<String, Object>(options);
                all.put("backend_pid", conn.unwrap(PGConnection.class).getBackendPID());
                conn.setNetworkTimeout(Runnable::run, (timeout + 30) * 1000);
                statement.setObject(1, worker);
                statement.setString(2, Json.write(all));
                for (int i = 0; i < arguments.length; i++) {
                    statement.setObject(3 + i, arguments[i]);
                }
                ResultSet rows = statement.executeQuery();
                rows.next();
                return Json.read(rows.getString(1));
            } catch (SQLException e) {
                try (Connection broken = conn) {
                    conn = null;
                    throw e;
                }
            }
        }
    }

    /** A JSON object. Java has no parser, so this one reads what the server writes; use your own library instead. */
    static class Json extends HashMap<String, Object> {
        static final Pattern TOKEN = Pattern.compile("\"(?:[^\"\\\\]++|\\\\.)*+\"|[\\[\\]{}]|[\\w.+-]+");
        static final Pattern ESCAPE = Pattern.compile("\\\\(?:u(....)|.)");

        String text(String key) {
            return get(key) instanceof String text ? text : null;
        }

        long number(String key, long otherwise) {
            return get(key) instanceof Double number ? number.longValue() : otherwise;
        }

        List<Json> list(String key) {
            return get(key) instanceof List<?> list ? list.stream().map(Json.class::cast).toList() : List.of();
        }

        static Json read(String text) {
            return (Json) next(TOKEN.matcher(text));
        }

        /** Returns null at the end of an object or array, and false for JSON's null. */
        static Object next(Matcher tokens) {
            String token = tokens.find() ? tokens.group() : "}";
            return switch (token.charAt(0)) {
                case '{' -> {
                    var object = new Json();
                    while (next(tokens) instanceof String key) {
                        object.put(key, next(tokens));
                    }
                    yield object;
                }
                case '[' -> Stream.generate(() -> next(tokens)).takeWhile(Objects::nonNull).toList();
                case '}', ']' -> null;
                case '"' -> ESCAPE.matcher(token.substring(1, token.length() - 1)).replaceAll(Json::unescape);
                case 't', 'f', 'n' -> token.equals("true");
                default -> Double.valueOf(token);
            };
        }

        static String unescape(MatchResult escape) {
            return Matcher.quoteReplacement(escape.group(1) != null ? Character.toString(Integer.parseInt(escape.group(1), 16))
                : escape.group().replace("\\/", "/").translateEscapes());
        }

        /** In ASCII, which a database of any encoding accepts. */
        static String write(Object value) {
            if (value instanceof Map<?, ?> map) {
                return map.keySet().stream().map(key -> write(key) + ":" + write(map.get(key))).collect(joining(",", "{", "}"));
            } else if (value instanceof List<?> list) {
                return list.stream().map(Json::write).collect(joining(",", "[", "]"));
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
        static void serve(String address) throws IOException {
            int colon = address.lastIndexOf(':'), port = Integer.parseInt(address.substring(colon + 1));
            var server = HttpServer.create(new InetSocketAddress(colon > 0 ? address.substring(0, colon) : "0.0.0.0", port), 0);
            server.createContext("/live", exchange -> answer(exchange, null));
            server.createContext("/ready", exchange -> answer(exchange, stopping() ? "stopping" : trouble));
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
            long stopTimeout = (long) (Double.parseDouble(System.getenv().getOrDefault("STOP_TIMEOUT", "25")) * 1000);
            var loop = new Loop(args);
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
