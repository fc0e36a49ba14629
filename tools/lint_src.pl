#!/usr/bin/env perl
# lint_src.pl FILE…: the walls between the folders of src/, and what must not stand in its code.
#
# Rules look at code without its comments and strings. Each prints "ok NAME" or "not ok NAME" and its findings.
use strict;
use warnings;

my %findings;
my @rules = (
	'folders: dependencies run one way',
	'core: no header of the server, nothing outside',
	'pg.h: the one place that includes the server',
	'compat.h: the one place of PG_VERSION_NUM',
	'one file registers transaction callbacks',
	'banned words',
	'ending.cpp: the one place that records the end of a job',
	'no two files of a folder define functions of one name',
);
sub found { my ($rule, @where) = @_; push @{ $findings{ $rules[$rule] } }, join(': ', @where); }

# A file may include those of its own folder, and of the folders before it. The last one is src itself.
my @order = (
	qw(core server server/calls server/memory server/transactions server/processes server/tables server/rights),
	qw(wakeup hotlist queue limits message timer_store),
	qw(log/catalog log/segments log/push log/pop log/browse),
	qw(workqueue/counts workqueue/rows workqueue/stats workqueue/steps workqueue/end workqueue/put workqueue/results workqueue/flows workqueue/take),
	qw(capture consumer handlers timers jobs upkeep erase admin transfer monitor bgworker cluster), '');
my %rank = map { $order[$_] => $_ } 0 .. $#order;
sub folder_of { return $_[0] =~ m{^((?:server|log|workqueue)/[^/]+|[^/]+)/} ? $1 : ''; }

# The two kinds of queue know nothing of each other; what both need lies in the folders before them.
sub kind_of { return $_[0] =~ m{^(log|workqueue)(?:/|$)} ? $1 : undef; }
sub may_include
{
	my ($from, $to) = @_;

	return 0 if kind_of($from) && kind_of($to) && kind_of($from) ne kind_of($to);
	return ($rank{$to} // @order) <= ($rank{$from} // @order);
}

# comments become blanks; strings too, unless they are to be kept
sub strip
{
	my ($text, $keep_strings) = @_;
	$text =~ s{(//[^\n]*|/\*.*?\*/)
			|(R"([^()\\\s]{0,16})\(.*?\)\3"|"(?:[^"\\\n]|\\.)*"|(?<![0-9a-fA-F])'(?:[^'\\\n]|\\.)+')}
			{ my ($old, $comment) = ($&, defined $1); (my $lines = $old) =~ s/[^\n]//g; $comment ? " $lines" : $keep_strings ? $old : "\"\"$lines" }gsex;
	return $text;
}

# what must not be used, and why
my @banned = (
	[ qr/\b(?:throw|try|catch)\b/, 'no exception can exist here' ],
	[ qr/(?<!operator )\bnew\b/, 'memory comes from contexts or is handed in' ],
	[ qr/(?<!= )(?<!=)\bdelete\b/, 'memory comes from contexts or is handed in' ],
	[ qr/\bstd::(?:string|vector|map|set|unordered_\w+|deque|list|function|shared_ptr|unique_ptr|make_(?!heap)\w+)\b/,
		'hides malloc from memory contexts and leaks when an error jumps' ],
	[ qr/\bstd::(?:mutex|thread|condition_variable|async|jthread)\b/, 'no threads in a server' ],
	[ qr/\bstatic\s+std::(?!u?int\w*_t\b|size_t\b|byte\b)/, 'a constructor at dlopen, or a destructor at exit' ],
	[ qr/\bstd::v?s?n?printf\b/, 'printf and its kin are macros of the server' ],
	[ qr/\belog\s*\(\s*(?:ERROR|FATAL|PANIC)\b/, 'ereport with an errcode' ],
);
my $standard = qr/^(?:[a-z_0-9]+|lz4\.h|zstd\.h|zstd_errors\.h|xxhash\.h)$/;

my $wall = qr{^src/server/(?:pg|compat)\.h$}; # compat.h is a part of pg.h
my (@callback_files, %defined_in);
foreach my $file (@ARGV)
{
	open my $in, '<', $file or die "$file: $!";
	my $text = do { local $/; <$in> };
	my $folder = folder_of($file =~ s{^src/}{}r);
	found(0, $file, 'only module.cpp lies in src/ itself') if $folder eq '' && $file ne 'src/module.cpp';
	found(0, $file, "folder $folder has no place in the order, see tools/lint_src.pl") if !exists $rank{$folder};

	my $n = 0;
	foreach my $line (split /\n/, strip($text, 1))
	{
		$n++;
		next unless $line =~ /^\s*#\s*include\s*([<"])([^>"]+)[>"]/;
		my ($angle, $name) = ($1 eq '<', $2);
		# the library queen_cluster has headers of its own, and is the only user of libpq and of the name service
		next if $folder eq 'cluster' && ($name eq 'libpq-fe.h' || -f "cluster/src/$name");
		next if $file eq 'cluster/src/lookup.cpp' && $name =~ m{^(netdb|sys/wait|unistd)\.h$};
		if ($angle)
		{
			next if $name =~ $standard;
			if    ($folder eq 'core')           { found(1, "$file:$n", "<$name>"); }
			elsif ($file !~ $wall)  { found(2, "$file:$n", "<$name>"); }
			next;
		}
		if (!-f "src/$name")
		{
			if    ($folder eq 'core')           { found(1, "$file:$n", "\"$name\""); }
			elsif ($file !~ $wall)  { found(2, "$file:$n", "\"$name\" (ours are named from src/ on: \"folder/file.h\")"); }
			next;
		}
		my $to = folder_of($name);
		next if $to eq $folder;
		if ($folder eq 'core') { found(1, "$file:$n", "\"$name\""); next; }
		found(0, "$file:$n", "$folder must not know $to (\"$name\")") unless may_include($folder, $to);
	}

	$n = 0;
	my $registers = 0;
	my ($unit) = $file =~ m{^src/(?!core/[^/]+$)(.+)/[^/]+\.cpp$};
	foreach my $line (split /\n/, strip($text, 0))
	{
		$n++;
		found(3, "$file:$n") if $line =~ /\bPG_VERSION_NUM\b/ && $file ne 'src/server/compat.h';
		found(6, "$file:$n")
			if $line =~ /\bhistory_add_(?:message|delayed|letter)\b|\bjob_note_add\b.*JobNote::lost/ && $file !~ m{^src/workqueue/end/(?:ending|history)\.};
		# A folder is compiled as one file, in which one file's function could overload another's unnoticed.
		if ($unit && $line =~ /^(?!static_assert)([a-z]\w*)\(/)
		{
			my $first = $defined_in{"$unit $1"} //= $file;
			found(7, "$file:$n", "$1() is also in $first") if $first ne $file;
		}
		$registers = 1 if $line =~ /\bRegister(?:(?:Sub)?Xact|ResourceRelease)Callback\s*\(/;
		next if $line =~ /^\s*#\s*include/; # <new> is a header, too
		foreach my $ban (@banned)
		{
			found(5, "$file:$n", "$&", $ban->[1]) if $line =~ $ban->[0];
		}
	}
	push @callback_files, $file if $registers;
}

found(4, 'it is in ' . (join(', ', @callback_files) || 'no file'))
	if @callback_files > 1 || (!@callback_files && grep { $_ eq 'src/module.cpp' } @ARGV);

my $failed = 0;
foreach my $rule (@rules)
{
	my @what = @{ $findings{$rule} // [] };
	print @what ? "not ok $rule\n" : "ok $rule\n";
	print "    $_\n" foreach @what;
	$failed = 1 if @what;
}
exit $failed;
