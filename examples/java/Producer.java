// java Producer.java N: N payments, each with a message for the booking workers and a job for the mail workers.
import java.math.BigDecimal;
import java.sql.*;

public class Producer {
    /** The payment and its messages are committed together, or not at all. */
    static void pay(Connection conn, long payment, String customer, BigDecimal amount, String[] trace) throws SQLException {
        String message = "{\"id\": " + payment + ", \"amount\": " + amount + "}"; // use your JSON library
        run(conn, "SELECT set_config('queen.traceparent', ?, true), set_config('queen.tracestate', ?, true)", trace[0], trace[1]);
        run(conn, "INSERT INTO payments VALUES (?, ?, ?)", payment, customer, amount);
        run(conn, "SELECT queen.push('payments', ?::jsonb, partition => ?)", message, customer);
        run(conn, "SELECT queen.enqueue('mails', ?::jsonb)", message);
        conn.commit();
    }

    static void run(Connection conn, String sql, Object... arguments) throws SQLException {
        try (PreparedStatement statement = conn.prepareStatement(sql)) {
            for (int i = 0; i < arguments.length; i++) {
                statement.setObject(i + 1, arguments[i]);
            }
            statement.execute();
        }
    }

    public static void main(String[] args) throws SQLException {
        // in a web application, the current request's headers
        String[] trace = {System.getenv().getOrDefault("TRACEPARENT", ""), System.getenv().getOrDefault("TRACESTATE", "")};
        try (Connection conn = DriverManager.getConnection(System.getenv("JDBC_URL"))) {
            conn.setAutoCommit(false);
            for (int n = 0; n < Integer.parseInt(args[0]); n++) {
                pay(conn, n, "customer-" + n % 10, n == 7 ? null : new BigDecimal(n + ".5"), trace);
            }
        }
    }
}
