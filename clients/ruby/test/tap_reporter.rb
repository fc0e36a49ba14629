# frozen_string_literal: true

# Prints a line for each test, as queen's other suites do.
class TapReporter < Minitest::AbstractReporter
  def record(result)
    title = "ruby, Rails #{Rails.version}: #{result.name.delete_prefix('test_').tr('_', ' ')}"
    puts "#{result.passed? ? 'ok' : 'not ok'} #{title}"
    puts result.to_s.gsub(/^/, "# ") unless result.passed?
  end
end

# Minitest's hook for plugins.
module Minitest
  def self.plugin_tap_init(_options)
    reporter.reporters.select! { |other| other.is_a?(SummaryReporter) }
    reporter << TapReporter.new
  end

  load_plugins
  extensions << "tap"
end
