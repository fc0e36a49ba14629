# ruby producer.rb N: N payments, each with a message for the booking workers and a job for the mail workers.
require 'json'
require 'pg'

# The payment and its messages are committed together, or not at all.
def pay(conn, payment, customer, amount, trace)
  message = { id: payment, amount: amount }.to_json
  conn.transaction do
    conn.exec_params("SELECT set_config('queen.traceparent', $1, true), set_config('queen.tracestate', $2, true)", trace)
    conn.exec_params('INSERT INTO payments VALUES ($1, $2, $3)', [payment, customer, amount])
    conn.exec_params("SELECT queen.push('payments', $1, partition => $2)", [message, customer])
    conn.exec_params("SELECT queen.enqueue('mails', $1)", [message])
  end
end

trace = [ENV.fetch('TRACEPARENT', ''), ENV.fetch('TRACESTATE', '')] # in a web application, the current request's headers
conn = PG.connect
ARGV[0].to_i.times { |n| pay(conn, n, "customer-#{n % 10}", n == 7 ? nil : n + 0.5, trace) }
