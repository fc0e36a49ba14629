# Posts payments to WEBHOOK_URL, each customer's in order, until it gets SIGTERM: a log queue with leases.
#
# If a worker dies before it acknowledges, the request is repeated with the same idempotency key.
require 'json'
require 'net/http'
require 'pg'

URL = URI(ENV.fetch('WEBHOOK_URL'))
TAKE = "SELECT *, queen.idempotency_key(message_id, headers) AS key,
        date_part('epoch', lease_until - clock_timestamp()) AS seconds FROM queen.pop('payments', 'webhooks')"

# Your work: here an HTTP request.
def handle(key, message, trace)
  headers = { 'Content-Type' => 'application/json', 'Idempotency-Key' => key, **trace }
  Net::HTTP.start(URL.host, URL.port, use_ssl: URL.scheme == 'https', read_timeout: 120) do |http|
    response = http.post(URL.request_uri, message.to_json, headers)
    raise "HTTP status #{response.code}: #{response.body}" unless response.is_a?(Net::HTTPSuccess)
  end
end

# The error's text without what PostgreSQL refuses: NUL, and bytes that are not UTF-8.
def storable(error) = error.message.dup.force_encoding('UTF-8').scrub.tr("\0", "\uFFFD")

def now = Process.clock_gettime(Process::CLOCK_MONOTONIC)

# Handles a message and extends its lease meanwhile, or waits for one.
def work(conn)
  row = conn.exec(TAKE).first
  return conn.exec("CALL queen.wait('payments', 'webhooks')") unless row

  error = nil
  call = Thread.new do
    handle(row['key'], JSON.parse(row['message']), JSON.parse(row['headers'] || '{}').slice('traceparent', 'tracestate'))
  rescue StandardError => e
    error = e
  end
  extended = now
  until call.join(0.2)
    return conn.exec_params('SELECT queen.release($1)', [row['lease']]) if $stopping # another worker takes over at once
    next if now - extended < row['seconds'].to_f / 3

    extended = now
    conn.exec_params('SELECT queen.extend($1)', [row['lease']])
  end
  if error
    warn "#{Time.now} #{row['message_id']} failed: #{storable(error)}"
    conn.exec_params('SELECT queen.nack($1, error => $2)', [row['lease'], storable(error)])
  else
    conn.exec_params('SELECT queen.ack($1)', [row['lease']])
  end
ensure
  call&.kill
end

$stopping = false
trap('TERM') do
  $stopping = true
  Thread.new { sleep 0.5; exit!(0) } # ends a wait, too; whatever is unfinished by then is redelivered
end
until $stopping
  begin
    PG.connect { |conn| work(conn) until $stopping }
  rescue StandardError => e # the server restarts, or the lease is lost
    warn "#{Time.now} will be retried: #{e.message}"
    sleep 0.2
  end
end
