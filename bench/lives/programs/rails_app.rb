# frozen_string_literal: true

# Empty jobs of Active Job. ../applications.py has the commands.
require_relative "rails_base"

class OrderJob < ActiveJob::Base
  def perform(order, _note) = Commands.note(order)
end

module Commands
  def self.work = Queen::CLI.start(["default"])

  def self.send(first, count, pause)
    count.times do |n|
      due = Process.clock_gettime(Process::CLOCK_MONOTONIC) + pause
      OrderJob.perform_later(first + n, "as an application would enqueue it, with all that belongs to it")
      sleep [due - Process.clock_gettime(Process::CLOCK_MONOTONIC), 0].max
    end
  end

  def self.fill(first, count)
    ActiveRecord::Base.transaction { send(first, count, 0) }
  end
end

Commands.serve
