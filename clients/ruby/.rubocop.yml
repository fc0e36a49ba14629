AllCops:
  TargetRubyVersion: 3.1
  NewCops: disable
  SuggestExtensions: false

# As in Rails.
Style/StringLiterals:
  EnforcedStyle: double_quotes

Naming/FileName:
  Exclude: [lib/activejob-queen.rb]

Metrics/AbcSize:
  Max: 30
  Exclude: [test/**/*]

Metrics/BlockLength:
  Exclude: [test/**/*]

Metrics/ClassLength:
  Max: 160
  Exclude: [test/**/*]

Metrics/CyclomaticComplexity:
  Max: 10

Metrics/MethodLength:
  Max: 16

Metrics/ModuleLength:
  Max: 160

Metrics/ParameterLists:
  CountKeywordArgs: false

Metrics/PerceivedComplexity:
  Max: 10

Style/Documentation:
  Exclude: [test/**/*, lib/queen/errors.rb]
