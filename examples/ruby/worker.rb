# Books payments until it gets SIGTERM. The environment names the server: PGHOST, PGDATABASE and so on.
require 'json'
require 'pg'

POP = "SELECT message, headers ->> 'traceparent' FROM queen.pop('payments', 'billing', max_messages => 100, auto_ack => true)"

# Your work. What it writes is committed with the message, or not at all.
def handle(conn, message, traceparent)
  conn.exec_params('INSERT INTO bookings VALUES ($1, $2, $3)', [message['id'], message['amount'], traceparent])
end

# Takes messages and handles them in one transaction, or waits for some.
def work(conn)
  rows = conn.transaction do
    conn.exec(POP).values.each { |message, traceparent| handle(conn, JSON.parse(message), traceparent) }
  end
  conn.exec("CALL queen.wait('payments', 'billing')") if rows.empty?
end

$stopping = false
trap('TERM') do
  $stopping = true
  Thread.new { sleep 0.5; exit!(0) } # ends a wait, too; whatever is unfinished by then is redelivered
end
until $stopping
  begin
    PG.connect { |conn| work(conn) until $stopping }
  rescue StandardError => e # a message failed, or the server restarts
    warn "#{Time.now} will be retried: #{e.message}"
    sleep 0.2
  end
end
