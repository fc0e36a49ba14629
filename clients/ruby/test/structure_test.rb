# frozen_string_literal: true

require "test_helper"
require "ripper"
require "tsort"

class StructureTest < ActiveSupport::TestCase
  # Constants need no require, so a file depends on those whose constants it names. Queen and Worker are namespaces.
  test "no files of the gem depend on each other in a cycle" do
    files = Dir["#{QueenTest::LIB}/{queen,active_job}/**/*.rb"].index_by { |file| File.basename(file, ".rb").camelize }
    uses = files.transform_values do |file|
      Ripper.tokenize(File.read(file, encoding: "UTF-8")) & files.keys.excluding("Worker")
    end
    groups = TSort.strongly_connected_components(uses.method(:each_key), ->(name, &each) { uses[name].each(&each) })
    assert_includes uses["Server"], "Protocol"
    assert_empty groups.select(&:many?)
  end
end
