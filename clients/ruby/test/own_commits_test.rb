# frozen_string_literal: true

require "test_helper"

# What a worker tells the server of a job's commits. test/failover lets the server lose them.
class OwnCommitsTest < QueenTest
  def saved(*steps) = Queen::Worker::OwnCommits.new("run").tap { |all| steps.each { all.note(_1, saved: true) } }
  def names(json) = JSON.parse(json || "{}").fetch("steps", []).pluck("step").sort

  test "a refused step vouches for nothing" do
    assert_equal %w[a b], names(saved("a").tap { _1.note("b", saved: false) }.all)
  end

  test "a step that is tried again builds on the same as at first" do
    commits = saved("a", "b", "c")

    assert_equal([[], %w[a], %w[b], %w[c]], %w[a b c d].map { names(commits.earlier(_1)) })
  end

  test "a step whose commit has failed is not missed" do
    assert_equal %w[a], names(saved("a", "b").tap { _1.forget("b") }.all)
  end

  test "an ack builds only on lower ones" do
    commits = saved

    assert_equal([nil, nil, 0, 0, 0, 5], [0, 0, 5, 5, 3, 6].map { JSON.parse(commits.ending(_1) || "{}")["acked"] })
  end
end
