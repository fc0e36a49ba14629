# FaultyDisk.pm: a disk quota or read errors for some of a server's files. See test/faulty_disk.c.
package FaultyDisk;

use strict;
use warnings;

use Exporter 'import';
use File::Basename;
use PostgreSQL::Test::Utils;

our @EXPORT = qw(restart_on_faulty_disk set_fault);

my $dir;

sub restart_on_faulty_disk
{
	my ($node) = @_;

	$dir = PostgreSQL::Test::Utils::tempdir;
	system_or_bail('cc', '-shared', '-fPIC', '-o', "$dir/disk.so", dirname(__FILE__) . '/../faulty_disk.c');
	local $ENV{FAULT_FILE} = "$dir/fault";
	local $ENV{LD_PRELOAD} = "$dir/disk.so";
	$node->restart;
}

# 'quota' or 'unreadable', and a part of the files' paths. Without arguments, the fault ends.
sub set_fault
{
	append_to_file("$dir/next", "@_");
	rename("$dir/next", "$dir/fault") or die $!;
}

1;
