# frozen_string_literal: true

require "net/http"
require "open-uri"
require "step_testing"

# What a replay can read from the error of a step.
class SavedErrorTest < QueenTest
  include StepTesting

  RULES = JSON.load_file(File.expand_path("../../../test/clients/credentials.json", __dir__))

  class Detailed < StandardError
    attr_reader :details

    def initialize(details)
      @details = details
      super("no luck")
    end
  end

  class Refused < StandardError
    attr_reader :response, :authorization_id

    def initialize(response)
      @response = response
      @authorization_id = "auth_1"
      super("refused")
    end
  end

  test "an error of Net::HTTP keeps its response, without credentials" do
    work = ->(url) { Net::HTTP.get_response(url, "Authorization" => "Bearer hush", "Cookie" => "id=hush").value }
    read = lambda do |error|
      response = error.response
      [(:unpaid if Net::HTTPPaymentRequired === response), response.code, response["Retry-After"], # rubocop:disable Style/CaseEquality
       response.content_type, JSON.parse(response.body)]
    end
    answers = serving('{"why": "geprüft"}') { |url| both_runs(read) { work.call(url) } }
    assert_equal [[:unpaid, "402", "7", "application/json", { "why" => "geprüft" }]] * 2, answers
  end

  test "a status outlasts a body that is long or binary" do
    ["x" * 200_000, "\xff\0".b].each do |body|
      answers = serving(body) { |url| both_runs(->(e) { e.response.code }) { Net::HTTP.get_response(url).value } }
      assert_equal %w[402 402], answers
    end
  end

  test "an error of open-uri keeps its status" do
    answers = serving("") { |url| both_runs(->(e) { e.io.status }) { url.read } }
    assert_equal [["402", "Payment Required"]] * 2, answers
  end

  test "a database's error keeps its SQLSTATE and constraint, but not the statement's values" do
    id = Note.create!.id
    read = ->(e) { [PG::PG_DIAG_SQLSTATE, PG::PG_DIAG_CONSTRAINT_NAME].map { e.cause.result.error_field(_1) } }
    assert_equal [%w[23505 notes_pkey]] * 2, both_runs(read) { Note.create!(id:, text: "hush") }
  end

  test "a response that is a hash keeps its status and headers, however long its body" do
    response = { status: 429, headers: { "retry-after" => "7", "set-cookie" => "hush" }, body: "x" * 200_000 }
    read = ->(e) { [e.response[:status], e.response[:headers]["retry-after"]] }
    assert_equal [[429, "7"]] * 2, both_runs(read) { raise Refused, response }
  end

  test "the headers of such a response and of its request lose their credentials" do
    response = { status: 402, headers: { "set-cookie" => "hush" }, request: { headers: { "Authorization" => "hush" } } }
    assert_equal [402] * 2, both_runs(->(e) { e.response[:status] }) { raise Refused, response }
  end

  test "plain values are kept, and so are sets" do
    read = ->(e) { [e.authorization_id, e.response] }
    assert_equal [["auth_1", { secret_token: 1 }]] * 2, both_runs(read) { raise Refused, { secret_token: 1 } }
    assert_equal [Set[:fraud]] * 2, both_runs(:details.to_proc) { raise Detailed, Set[:fraud] }
    assert_equal ["no luck"] * 2, both_runs(:message.to_proc) { raise Detailed, [].tap { _1 << _1 << _1 } }
  end

  test "credentials are withheld at every depth" do
    secrets = RULES["withheld"].index_with("hush")
    kept = RULES["kept"].index_with("text")
    details = { sent: [secrets.merge(kept).with_indifferent_access], raw: [%w[Cookie hush]], url: "redis://:hush@cache",
                texts: RULES["texts"].keys, problems: { password: [:too_short] },
                headers: Class.new(Hash) { def merge(_) = self }["Authorization" => "hush"] }
    error = Detailed.new(details)
    { **secrets, **kept, secrets: Set["hush"] }.each { |name, value| error.instance_variable_set("@#{name}", value) }
    copy = both_runs(:itself.to_proc) { raise error.exception("bad password=hush") }.last
    sent = copy.details[:sent].first
    assert_equal [kept, RULES["texts"].values, { password: [:too_short] }],
                 [sent.except(*secrets.keys), *copy.details.values_at(:texts, :problems)]
    assert_equal(kept, kept.keys.index_with { copy.instance_variable_get("@#{_1}") })
    assert_includes copy.details.inspect, "[withheld]"
    [sent[:token], copy.details[:url], copy.instance_variable_get(:@api_key)].each do |value|
      [:to_s.to_proc, :size.to_proc, "x".method(:==)].each { |use| assert_raises(Queen::Fail) { use.call(value) } }
    end
  end

  test "messages of validation are kept, but no credential in a symbol or key" do
    kept = [{ password: RULES["messages"] }, { password: [{ error: :too_short, count: 6 }] }]
    others = [{ token: :hush, "a?token=hush": 1 }, { "a?token=hush" => 1 }, *RULES["no messages"].map { { auth: _1 } }]
    copy = both_runs(:details.to_proc) { raise Detailed, { kept:, others: } }.last
    assert_equal kept, copy[:kept]
    assert_no_match(/hush|hunter/, copy.fetch(:others).inspect)
  end

  test "a field that is too large is not searched" do
    searches = 0
    TracePoint.new(:call) { searches += 1 if _1.method_id == :mask }.enable do
      assert_equal({ value: nil }, Queen.const_get(:StepField).dump(:@rows, ["x" * 1000] * 101))
      Queen.const_get(:StepField).dump(:@rows, "x")
    end
    assert_equal 1, searches
  end

  test "other objects are neither saved nor asked" do
    seen = @seen
    card = Class.new { attr_accessor :number }.new.tap { _1.number = "hush" }
    card.define_singleton_method(:body) { seen << :asked }
    notes = Note.all
    [Detailed, Refused].product([card, notes]) do |kind, object|
      assert_equal [kind] * 2, both_runs(:class.to_proc) { raise kind, object }
    end
    refute_predicate notes, :loaded?
  end

  test "an error that version 1.4 has saved is replayed" do
    seen = @seen
    enqueue do
      queen.step(:call) { seen << :tried }
    rescue Detailed => e
      seen << e.details
    end
    details = { "$queen" => "ruby/symbols", "value" => { "status" => 402 } }
    saved = { error: "#{Detailed}: no luck", classes: [Detailed.name], fields: { "@details" => { value: details } } }
    sql("SELECT queen.save_step(message_id, receipt, 'call', ?, ?), queen.postpone(message_id, receipt, '0')::text " \
        "FROM queen.dequeue('default')", saved.to_json, { failure: 1 }.to_json)
    assert_equal [[], [{ status: 402 }]], [replay, all_seen]
  end

  private

  # What the first run and a replay read from the block's error.
  def both_runs(read, &work)
    seen = @seen
    enqueue do
      queen.step(:call, &work)
    rescue StandardError => e
      seen << read.call(e)
      queen.sleep_for(:nap, 1.day)
    end
    assert_empty replay
    assert_no_match "hush", Queen.list_steps("default", @id).to_json
    assert_equal [[], nil], [replay, state]
    all_seen
  end

  # Answers one request.
  def serving(body)
    TCPServer.open("127.0.0.1", 0) do |server|
      thread = Thread.new do
        client = server.accept
        client.gets("\r\n\r\n")
        client.write("HTTP/1.1 402 Payment Required\r\nRetry-After: 7\r\nSet-Cookie: id=hush\r\n" \
                     "Content-Type: application/json\r\nContent-Length: #{body.bytesize}\r\n\r\n", body)
        client.close
      end
      yield URI("http://127.0.0.1:#{server.local_address.ip_port}/charges?key=hush")
    ensure
      thread&.kill
    end
  end
end
