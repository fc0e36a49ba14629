# frozen_string_literal: true

require "logger"
require "rails"
require "active_record/railtie"
require "active_job/railtie"
require "action_mailer/railtie"
require "rails/test_unit/railtie"
require "activejob-queen"

module Shop
  class Application < Rails::Application
    config.load_defaults Rails::VERSION::STRING.to_f
    config.root = File.expand_path("..", __dir__)
    config.eager_load = false
    config.cache_classes = !Rails.env.development?
    config.secret_key_base = "not a secret"
    config.time_zone = "Berlin"
    config.logger = Logger.new(File::NULL)
    config.active_support.deprecation = :raise
    config.action_mailer.delivery_method = :test

    config.active_job.queue_adapter = :queen
  end
end
