#!/usr/bin/env bash
# Makes the current directory a Rails application with the gem, for the examples of the manual.
set -euo pipefail
gem=$(cd "$(dirname "$0")/.." && pwd)

cp -r "$gem"/test/app/{bin,config,Rakefile} .
mkdir config/initializers test
printf '%s\n' 'require_relative "../config/environment"' 'require "rails/test_help"' >test/test_helper.rb
# The Gemfile names no registry, so this needs no network.
printf 'gem "%s"\n' railties activerecord actionmailer pg net-smtp >Gemfile
printf 'gem "activejob-queen", path: "%s"\n' "$gem" >>Gemfile
