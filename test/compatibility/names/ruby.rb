# frozen_string_literal: true

# ruby.rb DIR: prints the facts of the public names of the gem in DIR. Public is what its signatures list.
require "rbs"
require "activejob-queen"

# Reflection does not tell a default, so it is read from the source.
def default_of(method, parameter)
  file, line = method.source_location
  File.readlines(file, encoding: "UTF-8").drop(line - 1).join[/\b#{parameter}(?::| =) ("[^"]*"|[^,)]+)/, 1]
end

def describe_method(name, method)
  puts name
  method.parameters.each_with_index do |(kind, parameter), position|
    label = { req: position, opt: position, key: parameter, keyreq: parameter }.fetch(kind, kind)
    puts "#{name} takes #{label}"
    puts "#{name} requires #{label}" if %i[req keyreq].include?(kind)
    puts "#{name} defaults #{label} to #{default_of(method, parameter)}" if %i[opt key].include?(kind)
  end
end

def describe_member(owner, member)
  name = "#{owner}#{member.kind == :singleton ? '.' : '#'}#{member.name}"
  holder = member.kind == :singleton ? owner.singleton_class : owner
  describe_method(name, holder.instance_method(member.name))
  puts "#{name} is public" if holder.public_method_defined?(member.name)
  # only the signature names what goes into **options
  member.location.source.scan(/\?(\w+):/) { |(keyword)| puts "#{name} takes #{keyword}" }
end

def describe(owner, node)
  case node
  when RBS::AST::Declarations::Class, RBS::AST::Declarations::Module
    inner = owner.const_get(node.name.name, false)
    puts inner
    inner.ancestors.drop(1).each { |base| puts "#{inner} is a #{base}" if base <= Exception }
    node.members.each { |member| describe(inner, member) }
  when RBS::AST::Declarations::Constant
    puts "#{owner}::#{node.name}" if owner.const_defined?(node.name.name, false)
  when RBS::AST::Members::MethodDefinition, RBS::AST::Members::Attribute
    describe_member(owner, node)
  end
end

Dir["#{ARGV.first}/sig/*.rbs"].each do |file|
  RBS::Parser.parse_signature(File.read(file)).flatten.each { |node| describe(Object, node) }
end
Queen.config.each { |name, value| puts "config.queen defaults #{name} to #{value.inspect}" }
Queen::Job::OPTIONS.each { |name| puts "queen_options takes #{name}" }
