// Books payments until it gets SIGTERM. JDBC_URL names the server: jdbc:postgresql://localhost/app?user=billing&prepareThreshold=0
import java.math.BigDecimal;
import java.sql.*;
import java.time.Instant;

public class Worker {
    static final String POP = """
        SELECT message ->> 'id', message ->> 'amount', headers ->> 'traceparent'
        FROM queen.pop('payments', 'billing', max_messages => 100, auto_ack => true)""";
    static volatile boolean stopping = false;

    /** Your work. What it writes is committed with the message, or not at all. */
    static void handle(Connection conn, long payment, BigDecimal amount, String traceparent) throws SQLException {
        try (PreparedStatement insert = conn.prepareStatement("INSERT INTO bookings VALUES (?, ?, ?)")) {
            insert.setLong(1, payment);
            insert.setBigDecimal(2, amount);
            insert.setString(3, traceparent);
            insert.executeUpdate();
        }
    }

    /** Takes messages and handles them in one transaction, or waits for some. */
    static void work(Connection conn) throws SQLException {
        conn.setAutoCommit(false);
        try (Statement statement = conn.createStatement(); ResultSet rows = statement.executeQuery(POP)) {
            boolean idle = true;
            while (rows.next()) {
                handle(conn, rows.getLong(1), rows.getBigDecimal(2), rows.getString(3));
                idle = false;
            }
            conn.commit();
            if (idle) {
                conn.setAutoCommit(true);
                statement.execute("CALL queen.wait('payments', 'billing')");
            }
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
            } catch (SQLException | RuntimeException e) { // a message failed, or the server restarts
                System.err.println(Instant.now() + " will be retried: " + e);
                Thread.sleep(200);
            }
        }
    }
}
