# frozen_string_literal: true

require "test_helper"

class ArgumentsTest < QueenTest
  READABLE = [
    "Grüße 🐝 '; --", "\\u0000", 2**200, 1.0, 1.0e-9, 0.1 + 0.2, nil, true, :symbol, Date.new(2030, 1, 2),
    { "zebra" => 1, "a" => { subject: 1, to: 2 } }, [{ long_name: 1, b: 2 }, { long_name: 3, b: 4 }],
    { "key_order" => [%w[b a]] }, 200.times.inject([]) { |nested, _| [nested] }
  ].freeze
  OPAQUE = [
    "a\0b", { "\0" => 1 }, 1.0e20, -0.0, Float::INFINITY, Float::NAN, 10**140_000, [{ a: 1, b: 2 }, { b: 1, a: 2 }]
  ].freeze

  setup do
    seen = @seen
    script { |*arguments, **keywords| seen << [arguments, keywords].inspect }
  end

  test "usual arguments are stored as JSON, and arrive exactly" do
    assert_arrive READABLE, stored_as: "message"
  end

  test "arguments that jsonb would change are stored as bytes, and arrive exactly" do
    assert_arrive OPAQUE, stored_as: "payload"
  end

  test "arguments keep their order through jsonb, as which a job with options is sent" do
    READABLE.each { |value| ScriptJob.set(key: "k").perform_later(value) }
    work_off(concurrency: 1)
    assert_equal(READABLE.map { |value| [[value], {}].inspect }, all_seen)
  end

  test "keywords and records arrive, and can be searched for" do
    note = Note.create!(text: "x")
    ScriptJob.perform_later(note, subject: "Hello", to: "ada")
    assert_equal 1, value("SELECT count(*) FROM queen.list_jobs('default', containing => ?)",
                          { arguments: [{ to: "ada" }] }.to_json)
    work_off
    assert_equal [[[note], { subject: "Hello", to: "ada" }].inspect], all_seen
  end

  test "a hash may have more keys than fit on Ruby's stack" do
    # A fiber has a quarter of a thread's stack.
    keys = Array.new(35_000, &:to_s).reverse
    json = JSON.generate(arguments: [keys.reverse.index_with(1)], key_order: [keys])
    assert Fiber.new { Queen::Codec.load_job(json)["arguments"].first.keys == keys }.resume
  end

  private

  def assert_arrive(values, stored_as:)
    values.each { |value| ScriptJob.perform_later(value) }
    assert_equal values.size, value("SELECT count(#{stored_as}) FROM queen.list_jobs('default')")
    work_off(concurrency: 1)
    assert_equal(values.map { |value| [[value], {}].inspect }, all_seen)
  end
end
