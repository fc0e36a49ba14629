# frozen_string_literal: true

# Does what the test has put into .script.
class ScriptJob < ActiveJob::Base
  class Flaky < StandardError; end
  class Obsolete < StandardError; end

  cattr_accessor :script

  retry_on Flaky, attempts: 2, wait: 0
  discard_on Obsolete

  def perform(*arguments, **keywords)
    instance_exec(*arguments, **keywords, &script)
  end
end
