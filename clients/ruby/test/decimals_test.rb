# frozen_string_literal: true

require "test_helper"

# Numbers that a float would change arrive, and are sent on, with all their digits.
class DecimalsTest < QueenTest
  include Queen::TestHelper

  TEXT = "[12345678.123456789012, 1234567890123456789, 0.1]"
  NUMBERS = [[BigDecimal("12345678.123456789012"), BigDecimal], [1_234_567_890_123_456_789, Integer],
             [0.1, Float]].freeze

  test "only a number whose float prints as another value changes its class" do
    %w[1.10 -0.0 0.30000000000000004 1e21 1.5E+3 5e-324 1.00000000000000000000].each do |text|
      assert_equal typed([text.to_f]), typed(Queen::Codec.parse("[#{text}]"))
    end
    %w[-0.10000000000000001 9007199254740993.0 1e400 1e-400 1e999999999].each do |text|
      again = Queen::Codec.parse(Queen::Codec.generate(Queen::Codec.plain(Queen::Codec.parse("[#{text}]"))))
      assert_equal [[BigDecimal(text), BigDecimal]], typed(again)
    end
  end

  test "a consumer sends them on as numbers, and its own decimals as strings" do
    script(ScriptConsumer) do |message|
      Queen.enqueue("plain", { got: message, own: BigDecimal(message.first.to_s) }, headers: queen.headers)
    end
    sql("SELECT queen.push('orders', ?, headers => ?)", TEXT, %({"n": #{TEXT}}))
    work_off(["orders"])
    assert_equal [[%({"got": #{TEXT}, "own": "12345678.123456789012"}), TEXT]],
                 sql("SELECT message::text, (headers -> 'n')::text FROM queen.list_jobs('plain')")
  end

  test "they keep their digits in arguments, retries, steps, signals, results and listings" do
    seen = @seen
    configure("default", keep_finished: "1 hour")
    script do |numbers|
      seen << numbers
      next queen.complete!(queen.wait_for(:go)) if executions > 1

      seen << queen.step(:a) { numbers } << Queen.list_steps("default", provider_job_id).first["result"]
      Queen.signal_job("default", provider_job_id, :go, numbers)
      retry_job
    end
    id = value("SELECT queen.enqueue('default', ?)", %({"job_class": "ScriptJob", "arguments": [#{TEXT}]}))
    2.times { perform_queen_jobs(scheduled: true) }
    assert_equal([NUMBERS] * 5, [*all_seen, Queen.get_job("default", id)["result"]].map { typed(_1) })
  end

  private

  def typed(numbers) = numbers.map { [_1, _1.class] }
end
