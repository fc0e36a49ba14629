# frozen_string_literal: true

require_relative "config/environment"

$stdout.sync = true
$stdin.each_line do |line|
  verb, id = line.split
  puts FulfilJob.public_send(verb, Order.find(id))
rescue ActiveRecord::StatementInvalid => e
  raise unless verb == "approve" && e.cause.is_a?(PG::UndefinedObject)

  puts "absent"
end
