# frozen_string_literal: true

# The program of Queen::Worker::Witness. Its standard input ends when the worker's process does, and its output
# after its first call.
return unless $PROGRAM_NAME == __FILE__

# A job may wait for all of its process's children. Process 1 would inherit this one, and never reap it.
Process.daemon(true, true) unless Process.ppid == 1
trap("TERM", "IGNORE")
%w[json pg timeout].each { |library| require library }

worker_id, keywords = JSON.parse($stdin.gets)
watch = Thread.new do
  exit!(0) if $stdin.gets
  sleep 0.25 # the worker's last call comes first
end
connection = nil
loop do
  word = watch.alive? ? "alive" : "gone"
  begin
    Timeout.timeout(30) do
      connection ||= PG.connect(keywords)
      connection.exec_params("SELECT queen.worker_report($1, NULL, $2)", [worker_id, JSON.generate(witness: word)])
    end
  rescue PG::Error, Timeout::Error, IOError, SystemCallError
    connection = connection&.close
  end
  $stdout.reopen($stderr)
  break if word == "gone"

  watch.join(1)
end
