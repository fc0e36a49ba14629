"""Rails 7.1 or later, which has perform_all_later.

By hand, Active Job runs too, with its serialisation and callbacks: jobs are sent through an adapter of one line, and
worked by ActiveJob::Base.execute. Its statements are prepared. That call runs Rails' executor around each job. The
gem's worker also runs it around each event, and the loop by hand does not.

A step is a transaction by default, so the steps without one pass `transaction: false`.
"""
import os

from ..applications import PROGRAMS
from ..servers import TOP
from .features import FEATURES, Interface

INTERFACES = [
    Interface("Rails", [feature.key for feature in FEATURES if feature.key != "push_many"],
              lambda: [os.environ["RUBY"], "-I", f"{TOP}/clients/ruby/lib", str(PROGRAMS / "rails_features.rb")],
              queue="default"),
]
