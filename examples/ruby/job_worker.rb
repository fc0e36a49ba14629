# Posts mails to MAIL_URL, in any order, until it gets SIGTERM: jobs of a work queue.
#
# If a worker dies before it acknowledges, the request is repeated with the same idempotency key.
require 'json'
require 'net/http'
require 'pg'

URL = URI(ENV.fetch('MAIL_URL'))
TAKE = "SELECT *, queen.idempotency_key(message_id, headers) AS key,
        date_part('epoch', visible_until - clock_timestamp()) AS seconds FROM queen.dequeue('mails')"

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

def run(conn, job, sql, *values)
  result = conn.exec_params(sql, [job['message_id'], job['receipt'], *values])
  raise 'the visibility timeout has expired' if result.cmd_tuples.zero?
end

def hide(conn, job, seconds) = run(conn, job, 'SELECT 1 WHERE queen.change_visibility($1, $2, $3) IS NOT NULL', "#{seconds} s")

# Handles a job and keeps it hidden from other workers meanwhile, or waits for one.
def work(conn)
  job = conn.exec(TAKE).first
  return conn.exec("CALL queen.wait('mails')") unless job

  error = nil
  call = Thread.new do
    handle(job['key'], JSON.parse(job['message']), JSON.parse(job['headers'] || '{}').slice('traceparent', 'tracestate'))
  rescue StandardError => e
    error = e
  end
  extended = now
  until call.join(0.2)
    return run(conn, job, 'SELECT queen.requeue($1, $2)') if $stopping # another worker takes over at once
    next if now - extended < job['seconds'].to_f / 3

    extended = now
    hide(conn, job, job['seconds'])
  end
  if error
    warn "#{Time.now} #{job['message_id']} failed: #{storable(error)}"
    run(conn, job, 'SELECT queen.reject($1, $2, $3)', storable(error))
  else
    run(conn, job, 'SELECT 1 WHERE queen.acknowledge($1, $2)')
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
  rescue StandardError => e # the server restarts, or the job went to another worker
    warn "#{Time.now} will be retried: #{e.message}"
    sleep 0.2
  end
end
