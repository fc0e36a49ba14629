# frozen_string_literal: true

require "test_helper"

# What the tests of steps share. They run jobs with Queen::TestHelper.
module StepTesting
  extend ActiveSupport::Concern
  include Queen::TestHelper

  # For the jobs' scripts: a step that writes its name.
  module Script
    def noted(name, **options) = queen.step(name, **options) { Note.create!(text: name).id }
  end
  ScriptJob.include(Script)

  class StubbornJob < ScriptJob
    retry_on StandardError, attempts: 2, wait: 1.hour
  end

  class WholeJob < StubbornJob
    queen_exactly_once
  end

  # Notes whatever Active Job takes for a failure or a success.
  class WatchedJob < ScriptJob
    rescue_from(StandardError) { |error| Note.create!(text: "rescued #{error.class}") }
    after_perform { Note.create!(text: "performed") }
    after_discard { Note.create!(text: "discarded") } if respond_to?(:after_discard)
  end

  class OutOfStock < StandardError
    attr_reader :colour, :source

    def initialize(colour:)
      @colour = colour
      @source = Object.new
      super("no #{colour} ones")
    end
  end

  private

  def enqueue(job_class = ScriptJob, **options, &block)
    ScriptJob.script = block
    @id = job_class.set(**options).perform_later.provider_job_id
  end

  # Runs the jobs for some rounds, and skips the pauses, sleeps and timeouts between them. Returns their errors.
  def replay(rounds = 1, **options)
    Array.new(rounds) do
      perform_queen_jobs(scheduled: true, **options) && nil
    rescue StandardError => e
      e
    end.compact
  end

  def save_step(name, result)
    sql("SELECT queen.save_step(message_id, receipt, ?, ?), queen.postpone(message_id, receipt, '0')::text " \
        "FROM queen.dequeue('default')", name, result.to_json)
  end

  # The names of queen's functions for steps that the block calls.
  def step_calls(&block)
    calls = []
    note = ->(*, event) { calls << event[:sql][/queen\.(load_steps|had_passed|\w+_step)\(/, 1] }
    ActiveSupport::Notifications.subscribed(note, "sql.active_record", &block)
    calls.compact
  end

  def cancel = Queen.cancel_job("default", @id)
  def state = Queen.get_job("default", @id)&.fetch("state")
  def signal(...) = Queen.signal_job("default", @id, ...)
end
