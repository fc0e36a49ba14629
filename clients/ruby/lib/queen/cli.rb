# frozen_string_literal: true

require "optparse"
require "queen/version"

module Queen
  # The command queen-jobs. It loads nothing else before the application, whose Gemfile chooses the versions.
  class CLI
    BANNER = <<~TEXT
      Usage: queen-jobs [options] [QUEUE...]

      Runs the jobs and consumers of a Rails application. QUEUE is a work queue, a pattern such as 'mail_*', or the
      log queue of a consumer. Without one, it works all queues of the application.

    TEXT

    # Returns the exit status.
    def self.start(arguments)
      new.start(arguments)
    end

    def start(arguments)
      options = {}
      queues = parser.parse(arguments, into: options)
      load_application(options.delete(:require))
      work(queues, options.transform_keys { |name| name.to_s.tr("-", "_").to_sym })
    rescue OptionParser::ParseError => e
      warn "queen-jobs: #{e.message}", "Try 'queen-jobs --help'."
      2
    end

    private

    def parser
      OptionParser.new(BANNER, 28, "  ") do |parser|
        parser.program_name = "queen-jobs"
        parser.version = VERSION
        parser.on("-c", "--concurrency N", /\A[1-9]\d{0,3}\z/, "threads (default: RAILS_MAX_THREADS, or 5)", &:to_i)
        parser.on("--batch-size N", /\A[1-9]\d{0,3}\z/, "jobs to hold at most (default: one a thread)", &:to_i)
        parser.on("--stop-timeout SECONDS", /\A\d+(?:\.\d+)?\z/, "time to finish after SIGTERM (default: 25)", &:to_f)
        parser.on("--time-limit SECONDS", /\A(?=.*[1-9])\d+(?:\.\d+)?\z/, "fail a job that runs for longer", &:to_f)
        parser.on("--in-order", "take from a queue only if those before it are empty")
        parser.on("--burst", "stop when nothing is ready")
        parser.on("-r", "--require FILE", "the application (default: config/environment.rb)")
      end
    end

    def load_application(file)
      return if file.nil? && defined?(Rails.application) && Rails.application&.initialized?

      path = File.expand_path(file || "config/environment.rb")
      raise OptionParser::MissingArgument, "--require FILE, since #{path} does not exist" unless File.file?(path)

      require path
      require "queen"
    end

    def work(queues, options)
      $stdout.sync = true
      Worker.new(queues:, **options).run
      0
    rescue Error => e
      warn "queen-jobs: #{e.message}"
      e.is_a?(CannotConnect) ? 3 : 1
    end
  end
end
