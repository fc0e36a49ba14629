// Posts payments to WEBHOOK_URL, each customer's in order, until it gets SIGTERM: a log queue with leases.
//
// If a worker dies before it acknowledges, the request is repeated with the same idempotency key.
import java.io.IOException;
import java.net.URI;
import java.net.http.*;
import java.sql.*;
import java.time.*;
import java.util.concurrent.*;

public class HttpWorker {
    record Message(Object id, Object lease, String json, String traceparent, double seconds, String key, String tracestate) { }

    static final String TAKE = """
        SELECT message_id, lease, message, headers ->> 'traceparent', date_part('epoch', lease_until - clock_timestamp()),
            queen.idempotency_key(message_id, headers), headers ->> 'tracestate'
        FROM queen.pop('payments', 'webhooks')""";
    static final URI URL = URI.create(System.getenv("WEBHOOK_URL"));
    static final HttpClient client = HttpClient.newHttpClient();
    static final ExecutorService threads = Executors.newCachedThreadPool();
    static volatile boolean stopping = false;

    /** Your work: here an HTTP request. */
    static void handle(Message message) throws IOException, InterruptedException {
        var request = HttpRequest.newBuilder(URL).POST(HttpRequest.BodyPublishers.ofString(message.json()))
            .headers("Content-Type", "application/json", "Idempotency-Key", message.key()).timeout(Duration.ofMinutes(2));
        if (message.traceparent() != null) {
            request.header("traceparent", message.traceparent());
        }
        if (message.tracestate() != null) {
            request.header("tracestate", message.tracestate());
        }
        var response = client.send(request.build(), HttpResponse.BodyHandlers.ofString());
        if (response.statusCode() >= 300) {
            throw new IOException("HTTP status " + response.statusCode() + ": " + response.body());
        }
    }

    /** Handles a message and extends its lease meanwhile, or waits for one. */
    static void work(Connection conn) throws SQLException, InterruptedException {
        Message message;
        try (Statement statement = conn.createStatement(); ResultSet row = statement.executeQuery(TAKE)) {
            if (!row.next()) {
                statement.execute("CALL queen.wait('payments', 'webhooks')");
                return;
            }
            message = new Message(row.getObject(1), row.getObject(2), row.getString(3), row.getString(4), row.getDouble(5),
                row.getString(6), row.getString(7));
        }
        Future<?> call = threads.submit(() -> { handle(message); return null; });
        try {
            for (long extended = System.nanoTime(); !finishes(call); ) {
                if (stopping) { // another worker takes over at once
                    run(conn, "SELECT queen.release(?)", message.lease());
                    return;
                }
                if (System.nanoTime() - extended > message.seconds() * 1e9 / 3) {
                    extended = System.nanoTime();
                    run(conn, "SELECT queen.extend(?)", message.lease());
                }
            }
            run(conn, "SELECT queen.ack(?)", message.lease());
        } catch (ExecutionException e) {
            System.err.println(Instant.now() + " " + message.id() + " failed: " + e.getCause());
            String error = e.getCause().toString().replace('\0', '\uFFFD'); // PostgreSQL refuses a NUL
            run(conn, "SELECT queen.nack(?, error => ?)", message.lease(), error);
        } finally {
            call.cancel(true);
        }
    }

    static boolean finishes(Future<?> call) throws ExecutionException, InterruptedException {
        try {
            call.get(200, TimeUnit.MILLISECONDS);
            return true;
        } catch (TimeoutException e) {
            return false;
        }
    }

    static void run(Connection conn, String sql, Object... arguments) throws SQLException {
        try (PreparedStatement statement = conn.prepareStatement(sql)) {
            for (int i = 0; i < arguments.length; i++) {
                statement.setObject(i + 1, arguments[i]);
            }
            statement.execute();
        }
    }

    public static void main(String[] args) throws InterruptedException {
        Thread worker = Thread.currentThread();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            stopping = true;
            try {
                worker.join(400); // whatever is unfinished by then is redelivered; the JVM takes another 0.3 s to end
            } catch (InterruptedException e) {
                // the process ends
            }
        }));
        while (!stopping) {
            try (Connection conn = DriverManager.getConnection(System.getenv("JDBC_URL"))) {
                while (!stopping) {
                    work(conn);
                }
            } catch (SQLException | RuntimeException e) { // the server restarts, or the lease is lost
                System.err.println(Instant.now() + " will be retried: " + e);
                Thread.sleep(200);
            }
        }
    }
}
