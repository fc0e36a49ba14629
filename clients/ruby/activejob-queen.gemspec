# frozen_string_literal: true

require_relative "lib/queen/version"

Gem::Specification.new do |spec|
  spec.name = "activejob-queen"
  spec.version = Queen::VERSION
  spec.summary = "Active Job adapter and worker for the PostgreSQL extension queen"
  spec.description = "Jobs that commit with your data, with retries, dead letters, cron and ordered logs, " \
                     "and no second server."
  spec.authors = ["the queen authors"]
  spec.license = "PostgreSQL"
  spec.metadata["rubygems_mfa_required"] = "true"

  spec.files = Dir.glob(%w[lib/**/*.rb sig/**/*.rbs LICENSE README.md], base: __dir__)
  spec.bindir = "exe"
  spec.executables = ["queen-jobs"]

  spec.required_ruby_version = ">= 3.1"
  spec.add_dependency "activejob", ">= 6.1", "< 9"
  spec.add_dependency "activerecord", ">= 6.1", "< 9"
  spec.add_dependency "pg", "~> 1.3"
  spec.add_dependency "railties", ">= 6.1", "< 9"
  spec.add_dependency "webrick", "~> 1.7"
end
