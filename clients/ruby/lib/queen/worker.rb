# frozen_string_literal: true

require "digest"
require "io/wait"
require "monitor"
require "securerandom"
require "set"
require "socket"
require "timeout"
require "queen"
require "active_support/fork_tracker"
require "queen/outcome"
require "queen/performer"
require "queen/worker/clock"
require "queen/worker/answers"
require "queen/worker/backoff"
require "queen/worker/batch"
require "queen/worker/batch_part"
require "queen/worker/checkup"
require "queen/worker/completion"
require "queen/worker/connector"
require "queen/worker/declaration"
require "queen/worker/discovery"
require "queen/worker/extension"
require "queen/worker/handler"
require "queen/worker/inventory"
require "queen/worker/lease"
require "queen/worker/log"
require "queen/worker/loop"
require "queen/worker/mailbox"
require "queen/worker/meter"
require "queen/worker/own_commits"
require "queen/worker/prefetched"
require "queen/worker/protocol"
require "queen/worker/recurring"
require "queen/worker/runner"
require "queen/worker/schedule"
require "queen/worker/series"
require "queen/worker/server"
require "queen/worker/session"
require "queen/worker/slot"
require "queen/worker/slots"
require "queen/worker/sources"
require "queen/worker/statements"
require "queen/worker/waker"
require "queen/worker/witness"

module Queen
  # Runs jobs and consumers until it is stopped.
  #
  # The loop takes messages and reports how they ended, the slots run the handlers, and the waker ends the loop's sleep
  # in the database. The thread that calls #run only starts and stops them, so that a database that does not answer
  # cannot keep the worker from ending.
  class Worker
    autoload :Health, "queen/worker/health"

    include Clock

    Settings = Struct.new(:concurrency, :batch_size, :in_order, :burst, :time_limit, keyword_init: true)

    # Seconds after the stop timeout for the results to be recorded.
    TIME_TO_RECORD = 15
    # Seconds for what is merely nice to have at the end: the last call, and the last lines of the log.
    TIME_TO_LEAVE = 3
    CTRL_C = "\x03"
    CTRL_Z = "\x1a"

    def initialize(queues: [], concurrency: nil, batch_size: nil, stop_timeout: 25, in_order: false, burst: false,
                   time_limit: nil)
      concurrency ||= [Integer(ENV.fetch("RAILS_MAX_THREADS", 5)), Pools.home.size].compact.min
      raise ArgumentError, "concurrency must be at least 1, not #{concurrency}" unless concurrency.positive?

      @settings = Settings.new(concurrency:, batch_size: [batch_size || 0, concurrency].max, in_order:, burst:,
                               time_limit: Codec.time_limit(time_limit))
      @stop_timeout = stop_timeout.to_f
      @sources = Sources.new(queues.map(&:to_s))
      @requests, @requester = IO.pipe
    end

    # Returns when the worker has stopped. Raises SetupError if it cannot start or go on.
    def run
      traps = trap_signals
      at_fork = ActiveSupport::ForkTracker.after_fork { discard_sockets }
      start
      become_quiet while @requests.read(1) == CTRL_Z
      shut_down
    ensure
      @loop&.kill
      [@discovery, @waker, @server, @health].compact.each(&:close)
      Log.flush(TIME_TO_LEAVE)
      ActiveSupport::ForkTracker.unregister(at_fork)
      traps&.each { |signal, handler| trap(signal, handler) }
    end

    # This and #quiet can be called from any thread, and from a signal handler.
    def stop
      request("TERM")
    end

    # Takes no more messages. Jobs go on without a deadline, and the worker stays until it is stopped.
    def quiet
      request("TSTP")
    end

    private

    def request(signal)
      @requester.write_nonblock({ "INT" => CTRL_C, "TSTP" => CTRL_Z }.fetch(signal, "."), exception: false)
    end

    def become_quiet
      @loop.quiet
      Log.info "taking no more messages until the worker is stopped"
    end

    # A process that a job has forked inherits the traps, and must not stop the worker in its own place. At a
    # terminal, TSTP is Ctrl-Z.
    def trap_signals
      return unless Thread.current == Thread.main

      pid = Process.pid
      traps = %w[TERM INT].index_with do |signal|
        trap(signal) { Process.pid == pid ? request(signal) : raise(SignalException, signal) }
      end
      traps["TSTP"] = trap("TSTP") { quiet if Process.pid == pid } if Signal.list.key?("TSTP") && !$stdin.tty?
      traps
    end

    # Otherwise the exit of such a process would end the worker's sessions, and its life would hide the worker's death.
    def discard_sockets
      [@server, @waker].compact.each(&:discard)
      @health&.close
    end

    def start
      assemble
      @health = ENV["QUEEN_HEALTH"].presence&.then { |address| Health.new(address, @loop) }
      Rails.application.eager_load!
      Configuration.check
      Pools.home.release_connection
      Pools.home.flush!
      @server.prepare
      announce
      @loop.run { |error| ended(error) }
      [@waker, @discovery].each { |part| part.start { |error| ended(error) } }
    end

    def assemble
      worker_id = SecureRandom.uuid
      @server = Server.new(worker_id, @settings, @sources)
      @waker = Waker.new(worker_id)
      @loop = Loop.new(@settings, @sources, @server, @waker)
      @discovery = Discovery.new(@sources, @waker, @loop)
    end

    def announce
      Log.info "worker started with #{@settings.concurrency} threads for #{@sources}"
      Checkup.new(@settings, @sources).warnings.each { |text| Log.warn(text) }
    end

    def ended(error)
      @error ||= error
      stop
    end

    def shut_down
      @loop.stop
      Log.info "worker is stopping"
      await(@stop_timeout) { !@loop.holding? || impatient? }
      @loop.slots.interrupt
      # A call that is under way may yet bring deliveries, which must be given back.
      await(TIME_TO_RECORD) { !@loop.holding? && @server.failing? }
      @loop.join(TIME_TO_LEAVE) if !@loop.holding? && @server.failing?
      raise @error if @error
      raise Error, "some results could not be recorded or confirmed: their messages may run again" if @loop.holding?

      Log.info "worker stopped"
    end

    def await(seconds)
      deadline = now + seconds
      loop { break if yield || @loop.join([until_time(deadline), 0.05].min) || now >= deadline }
    end

    # Ctrl-C ends the time to finish. A second SIGTERM does not, since process managers and wrappers often send two.
    def impatient?
      @requests.wait_readable(0) && @requests.read(1) == CTRL_C
    end
  end
end
