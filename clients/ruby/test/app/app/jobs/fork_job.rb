# frozen_string_literal: true

# Forks a child and ends it with SIGTERM.
class ForkJob < ActiveJob::Base
  queue_as :gates

  def perform
    IO.pipe do |reader, writer|
      pid = fork { writer.write(".") && sleep }
      reader.read(1)
      Process.kill("TERM", pid)
      Process.wait(pid)
    end
  end
end
