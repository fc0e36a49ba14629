# OldRelease.pm: servers that run the libraries of an old release, and later today's.
#
# A test names its releases in a line "# releases: 1.3 1.4", and tools/old_release.sh builds them beforehand. A server chooses their
# libraries by its own dynamic_library_path. Their scripts join today's, whose names differ, so other tests see no change.
package OldRelease;

use strict;
use warnings;

use Exporter 'import';
use File::Basename;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

our @EXPORT = qw(need_releases new_old_node restart_on);

my ($libraries, $share) = split /\n/, (run_command([ 'pg_config', '--pkglibdir', '--sharedir' ]))[0];
my $releases = readlink("$libraries/queen_releases") // die 'this server is not one of tools/tree.sh';

# Skip the whole test unless these releases are built. They cannot be in a checkout without git's history.
sub need_releases
{
	my @missing = grep { !-d "$releases/$_" } @_;

	plan skip_all => "not available: queen @missing, which tools/old_release.sh builds" if @missing;
}

# Offer a release's own install scripts, and its updates. Returns the setting that chooses its libraries.
sub offer_release
{
	my ($version) = @_;

	-d "$releases/$version" or die "run tools/old_release.sh $version";
	foreach my $script (glob "$releases/$version/extension/*--$version.sql")
	{
		my $target = "$share/extension/" . basename($script);
		my ($extension) = basename($script) =~ /^(\w+)/;

		append_to_file("$target.$$", slurp_file($script) =~ s/MODULE_PATHNAME/$extension/gr);
		rename("$target.$$", $target) or die "$target: $!";
	}
	return "dynamic_library_path = '$releases/$version/lib:\$libdir'\n";
}

# Like new_node, with that release's libraries. Other databases need CREATE EXTENSION queen VERSION '…', and so does queen_cluster.
sub new_old_node
{
	my ($name, $version, %options) = @_;
	my $node = new_node($name, %options, no_extension => 1, settings => offer_release($version) . ($options{settings} // ''));

	$node->safe_psql('postgres', "CREATE EXTENSION queen VERSION '$version'") unless $options{no_extension};
	return $node;
}

# Restart with the libraries of another release, or of 'today'. The extensions are not updated.
sub restart_on
{
	my ($node, $version) = @_;

	$node->append_conf('postgresql.conf', $version eq 'today' ? q{dynamic_library_path = '$libdir'} : offer_release($version));
	$node->restart;
}

1;
