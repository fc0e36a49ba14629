# frozen_string_literal: true

require "test_helper"

class EnvelopeTest < QueenTest
  include Queen::TestHelper

  # Like a cipher, it never gives the same result twice.
  class Mirror
    def name = "mirror"
    def encode(bytes) = Random.bytes(4) + bytes.reverse
    def decode(bytes) = bytes[4..].reverse
  end

  setup do
    Queen.config.codec = @codec = Mirror.new
    configure("default", retry_delay: "1 hour", keep_finished: "1 day")
    @consumer_script = ScriptConsumer.script
    seen = @seen
    script(ScriptConsumer) { |message| seen << message }
  end

  teardown { ScriptConsumer.script = @consumer_script }

  test "jobs, retries and recurring jobs arrive exactly, and the server sees no argument" do
    seen = @seen
    script { |value| executions < 3 ? retry_job(queue: (:slow if executions == 2)) : seen << value.inspect }
    values = ["secret größe", "secret\0", { secret: 1, a: 2 }]
    values.each { |value| ScriptJob.perform_later(value) }
    Queen.config.recurring = { yearly: { class: "ScriptJob", cron: "@yearly", args: "secret" } }
    work_off
    sql("SELECT queen.run_job(queue, message_id) FROM queen.list_jobs('default', 'scheduled')")
    work_off
    stored = jobs + jobs("slow")
    assert_equal ["mirror"], stored.map { |job| job["message"]["queen_codec"] }.uniq
    assert_equal ["ScriptJob"], stored.map { |job| job["headers"]["queen_type"] }.uniq
    assert_no_match "secret", stored.to_json
    work_off(["slow"])
    assert_equal [*values, "secret"].map(&:inspect).sort, all_seen.sort
  end

  test "a key that is made of records has none of their columns" do
    NoteJob.set(key: [Note.create!(text: "secret"), :sync]).perform_later("x")
    assert_match %r{\A\["gid://shop/Note/\d+", :sync\]\z}, jobs.first["key"]
  end

  test "looking decodes what it can, and shows the envelope of the rest" do
    id = Queen.enqueue("default", { to: "ada" })
    assert_equal '{"to":"ada"}', @codec.decode(jobs.first["message"]["json"].unpack1("m0"))
    assert_equal({ "to" => "ada" }, Queen.get_job("default", id)["message"])
    NoteJob.perform_later("x")
    assert_queen_enqueued NoteJob, args: ["x"]
    Queen.config.codec = nil
    assert_equal [%w[json queen_codec], []], [Queen.get_job("default", id)["message"].keys, queen_jobs]
  end

  test "what cannot be decoded is a dead letter at once, harms no other, and runs once the codec is there" do
    configure("orders", "log", max_deliveries: 1, encrypted: false)
    configure("default", encrypted: false)
    bad = [{ json: "?" }, { json: "" }, { json: base64("secret") }, { json: base64("\"\xFF\"") },
           { json: base64("1"), queen_codec: "other" }].map { |fields| { queen_codec: "mirror", **fields } }
    Queen.push("orders", nil)
    NoteJob.perform_later("encoded")
    Queen.config.codec = nil
    NoteJob.perform_later("plain")
    good = [{ queen_codec: "mirror", bytes: base64("\xFF") }, { queen_codec: 1, json: "" }]
    (bad + good).each { Queen.push("orders", _1) }
    work_off
    assert_match(/\Acould not decode the message .*"mirror".*not set\z/, jobs("default", "dead").first["last_error"])
    Queen.config.codec = @codec
    sql("SELECT queen.retry_dead('default', before => 'infinity')")
    work_off(%w[default orders], batch_size: 10)
    assert_equal [%w[plain encoded], [nil, "\xFF".b, { "queen_codec" => 1, "json" => "" }]], [notes, all_seen]
    dead = sql("SELECT to_json(d)::text FROM queen.search_dead('orders') d").flatten
    assert_equal bad.size, dead.grep(/could not decode the message/).grep_v(/secret/).size
  end

  test "a codec can ask to wait for its key, and can leave messages plain" do
    configure("default", encrypted: false)
    NoteJob.perform_later("encoded")
    @codec.define_singleton_method(:encode) { |_| nil }
    @codec.define_singleton_method(:decode) { |_| raise Queen::Postpone.new(delay: 1.hour) }
    NoteJob.perform_later("plain")
    work_off
    assert_equal [["plain"], [0]], [notes, jobs("default", "scheduled").pluck("attempts")]
  end

  test "a worker without names finds the application's encoded queues, and leaves others alone" do
    NoteJob.set(queue: "brand_new").perform_later("found")
    Queen.enqueue("python", { resize: 1 })
    work_off([])
    assert_equal [["found"], ["ready"]], [notes, jobs("python").pluck("state")]
  end

  test "what is no codec is refused, and not shown" do
    Queen.config.codec = "secret"
    assert_no_match "secret", assert_raises(Queen::SetupError) { NoteJob.perform_later("x") }.message
    assert_raises(Queen::SetupError) { work_off }
  end

  private

  def base64(text) = [@codec.encode(text.b)].pack("m0")
end
