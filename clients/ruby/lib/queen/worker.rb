# frozen_string_literal: true

require "io/wait"
require "socket"
require "queen"
require "active_support/fork_tracker"
require "queen/worker/clock"
require "queen/worker/session"
require "queen/worker/backoff"
require "queen/worker/calls"
require "queen/worker/capacity"
require "queen/worker/dispatcher"
require "queen/worker/lease"
require "queen/worker/log"
require "queen/worker/mailbox"
require "queen/worker/recorder"
require "queen/worker/recurring"
require "queen/worker/retries"
require "queen/worker/sources"
require "queen/worker/thread_pool"
require "queen/worker/waiter"

module Queen
  # Runs jobs and consumers until it is stopped.
  #
  # The waiter sleeps in the database until there is work. The dispatcher takes it, keeps its leases and records how it
  # ended. Each has a thread and a connection, and the pool's threads run the application's code. The thread that calls
  # #run watches the deadlines, since it alone never waits for the database.
  class Worker
    include Clock

    Settings = Struct.new(:concurrency, :batch_size, :in_order, :burst, keyword_init: true)

    # Seconds after the stop timeout for interrupted work to end, and then for the results to be recorded.
    GRACE = 2
    TIME_TO_RECORD = 15
    # Less than any lease lasts, so that a lease is seen before it ends.
    WATCH_INTERVAL = 0.5
    CTRL_C = "\x03"

    def initialize(queues: [], concurrency: nil, batch_size: nil, stop_timeout: 25, in_order: false, burst: false)
      concurrency ||= [Integer(ENV.fetch("RAILS_MAX_THREADS", 5)), Database.pool.size].compact.min
      @settings = Settings.new(concurrency:, batch_size: [batch_size || 0, concurrency].max, in_order:, burst:)
      @stop_timeout = stop_timeout.to_f
      @sources = Sources.new(queues.map(&:to_s))
      @requests, @requester = IO.pipe
    end

    # Returns when the worker has stopped. Raises SetupError if it cannot start or go on.
    def run
      traps = trap_signals
      at_fork = ActiveSupport::ForkTracker.after_fork { discard_sessions }
      start
      watch until @requests.wait_readable(time_to_watch)
      shut_down
    ensure
      [@waiter, @dispatcher, @pool].compact.each(&:kill)
      ActiveSupport::ForkTracker.unregister(at_fork)
      traps&.each { |signal, handler| trap(signal, handler) }
    end

    # Can be called from any thread, and from a signal handler.
    def stop
      request_stop(nil)
    end

    private

    def request_stop(signal)
      @requester.write_nonblock(signal == "INT" ? CTRL_C : ".", exception: false)
    end

    # A process that a job has forked inherits the traps, and must not stop the worker in its own place.
    def trap_signals
      return unless Thread.current == Thread.main

      pid = Process.pid
      %w[TERM INT].index_with do |signal|
        trap(signal) { Process.pid == pid ? request_stop(signal) : raise(SignalException, signal) }
      end
    end

    # Otherwise the exit of such a process would end the worker's sessions.
    def discard_sessions
      [@waiter, @dispatcher].compact.each { |part| part.session.discard }
    end

    def start
      Rails.application.eager_load!
      Database.pool.release_connection
      Database.pool.flush!
      mailbox = Mailbox.new
      @waiter = Waiter.new(@sources, mailbox)
      @waiter.prepare
      @pool = ThreadPool.new(@settings.concurrency) { |lease| mailbox.post(:finished, lease) }
      @dispatcher = Dispatcher.new(@settings, @sources, mailbox, @waiter, @pool)
      announce
      [@waiter, @dispatcher].each { |part| part.start { |error| ended(error) } }
    end

    def announce
      Log.info "worker started with #{@settings.concurrency} threads for #{@sources}"
      size = Database.pool.size
      if size && size < @settings.concurrency
        Log.warn "Active Record's pool has only #{size} connections: raise it in config/database.yml"
      end
      return unless [true, :always].include?(ActiveJob::Base.try(:enqueue_after_transaction_commit))

      Log.warn "jobs do not commit with their data: set config.active_job.enqueue_after_transaction_commit = false"
    end

    def ended(error)
      @error ||= error
      stop
    end

    # A job learns of an expired lease when it asks. A consumer is interrupted, to keep its partition in order.
    def watch
      @pool.leases.each { |lease| lease.interrupt if lease.log? && lease.cancelled? }
    end

    def time_to_watch
      return if @sources.logs.empty?

      [*@pool.leases.reject(&:interrupted?).select(&:log?).map { |lease| until_time(lease.deadline) },
       WATCH_INTERVAL].min
    end

    def shut_down
      @requests.read(1)
      @dispatcher.stop
      @pool.close
      Log.info "worker is stopping"
      @waiter.kill
      finish_work
      recorded = @dispatcher.join(TIME_TO_RECORD)
      raise @error if @error
      raise Error, "some results could not be recorded: their messages will be delivered again" unless recorded

      Log.info "worker stopped"
    end

    def finish_work
      deadline = now + @stop_timeout
      watch until @dispatcher.join([until_time(deadline), 0.05].min) || now >= deadline || impatient?
      @pool.interrupt(GRACE)
    end

    # Ctrl-C ends the time to finish. A second SIGTERM does not, since process managers and wrappers often send two.
    def impatient?
      @requests.wait_readable(0) && @requests.read(1) == CTRL_C
    end
  end
end
