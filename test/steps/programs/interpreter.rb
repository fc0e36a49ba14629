# frozen_string_literal: true

# Like an HTTP client's response.
class Response
  attr_reader :status

  def initialize(status) = @status = status
end

# Like its error. No library can save a lambda.
class Declined < StandardError
  attr_reader :response, :ask_status

  def initialize(status)
    super("declined")
    @response = Response.new(status)
    @ask_status = -> { status }
  end
end

# No worker serves its queue.
class PieceJob < ApplicationJob
  queue_as :pieces
end

# Runs a generated handler.
class GeneratedJob < ApplicationJob
  def perform(order)
    @order = order
    @seen = []
    @ran = []
    @world = JSON.parse(query("SELECT world_of(?)", order).first)
    catch(:return) { run(@world["handler"]) }
  ensure
    query("SELECT report_run(?, ?)", order, { turn: @world["turn"], seen: @seen, ran: @ran }.to_json)
  end

  private

  def run(statements) = statements.each { send("op_#{_1['op'].tr(' ', '_')}", **_1.except("op").symbolize_keys) }

  def see(*what)
    raise Queen::Postpone.new("a stop", delay: 1.hour) if @seen.push(what).size == @world["stop"]
  end

  def work(name, atomic)
    answer = @world.dig("answers", name, @ran.count(name)) || { "value" => "unexpected" }
    @ran << name
    query("SELECT cancel_generated(?)", provider_job_id) if answer["cancels"]
    book(@order, name) if atomic || !answer["error"]
    case answer["error"]
    when nil then answer["value"]
    when "outage" then raise Unavailable
    when "postponement" then raise Queen::Postpone.new("in a step", delay: 1.hour)
    else raise Declined, answer["error"]
    end
  end

  def do_step(name, atomic: false, **options) = queen.step(name, transaction: atomic, **options) { work(name, atomic) }

  def op_step(name:, atomic:, attempts:, tries:, catches_cancelled:, hidden:, branches:)
    status = nil
    tries.times do
      return see(name, do_step(name, atomic:, **{ max_attempts: attempts }.compact))
    rescue Declined, Queen::Cancelled => e
      raise unless e.is_a?(Declined) ? branches : catches_cancelled

      status = hidden ? e.ask_status.try(:call) : e.try(:response)&.status
    end
    way = status == 402 ? "402" : "other"
    see(name, "failed", way)
    run(branches[way])
  end

  def do_or_replace(name)
    [name, do_step(name)]
  rescue Declined
    ["instead of #{name}", do_step("instead of #{name}")]
  end

  def op_nested(name:, names:)
    see(name, queen.step(name, transaction: false) { [names.map { do_or_replace(_1) }, work(name, false)] })
  end

  def op_side_by_side(names:) = see(*names.map { do_or_replace(_1) })
  def op_sleep(name:) = queen.sleep_for(name, 1.day).then { see(name) }
  def op_signal(name:) = see(name, queen.wait_for(name, timeout: 1.day))
  def op_cancellable(body:) = queen.cancellable { run(body) }
  def op_return(**) = throw(:return)

  def op_children(name:, count:, on_failure:)
    ended = queen.children(name, Array.new(count) { PieceJob.new }, on_failure: on_failure.to_sym, timeout: 1.day)
    see(name, ended.map { [_1.state, _1.result] })
  end

  def op_gate(name:, old:, new:)
    has_passed = !@world["deployed"] || queen.had_passed?(name)
    @seen << [name, has_passed]
    run(has_passed ? old : new)
  end

  def op_try(name:, body:, cleanup:)
    run(body)
  rescue Queen::Cancelled
    see(name, "cancelled")
    run(cleanup)
  end
end
