#!/usr/bin/env perl
# lint_sql.pl FILE…: what every install script must keep to, and every update script.
# lint_sql.pl --self-test: tries the rules for update scripts on the samples at the end of this file.
#
# Each rule prints "ok NAME" or "not ok NAME" and its findings.
use strict;
use warnings;

my @rules = (
	'sql: functions that are not in C pin search_path',
	'sql: no right is granted to PUBLIC',
	'sql: no update script writes a system catalog',
	'sql: every update script makes open sessions check the version');
my %findings;
sub found { my ($rule, @where) = @_; push @{ $findings{ $rules[$rule] } }, join(': ', @where); }

my $invalidation = 'ALTER TABLE queen.queues ALTER queue_id RESET (n_distinct_inherited);';

# What a script may execute: no comments, but the contents of bodies and strings. Lines keep their numbers.
sub executable_text
{
	my ($text) = @_;
	my $string = qr/\b[Ee]'(?:[^'\\]|''|\\.)*+'|'(?:[^']|'')*+'/s;
	my $dollars = qr/(?<tag>\$(?:[A-Za-z_]\w*)?\$)(?<body>.*?)\k<tag>/s;

	$text =~ s{(?<prose>--[^\n]*|/\*.*?\*/|\bCOMMENT\s+ON\s[^;']*?\bIS\s+$string)|(?<string>$string)|$dollars}{
		my %part = %+;
		defined $part{prose} ? ' ' . $part{prose} =~ s/[^\n]//gr
			: "'" . executable_text($part{body} // $part{string} =~ s/^[Ee]?'|'\z//gr =~ s/''/'/gr =~ s/\\[nrt]/ /gr) . "'"
	}gsexi;
	return $text;
}

# The statements of an update script that break a rule, as [rule, line, words]. This catches mistakes: a name that is
# computed at run time can still hide one.
sub check_update
{
	my $text = executable_text(@_);
	my $catalog = qr/(?:pg_catalog\s*\.\s*[\w%]+|pg_(?!temp\b)\w+)/i;
	my $write = qr/\b(?:INSERT\s+INTO|UPDATE|DELETE\s+FROM|MERGE\s+INTO|COPY|TRUNCATE(?:\s+TABLE)?(?:\s+[\w.\s*]+,)*)\s*(?:\bONLY\b)?[\s(]*/i;
	my @patterns = (
		qr/$write\b$catalog/,
		qr/$write(?:%|'\s*\|\|)[^;]*'$catalog'/); # the table is an argument of format(), or is appended
	my @found;

	$text =~ tr/"//d;
	$text =~ s/'(\s*)\|\|(\s*)'/"$1$2" =~ s{[^\n]}{}gr/ge; # join the pieces of a string
	foreach my $pattern (@patterns)
	{
		while ($text =~ /$pattern/g)
		{
			my ($before, $words) = ($`, $&);
			push @found, [ 2, 1 + ($before =~ tr/\n//), $words =~ s/\s+/ /gr ];
		}
	}
	push @found, [ 3, 1, "missing: $invalidation" ] unless $text =~ /^\Q$invalidation\E/m;
	return @found;
}

if ("@ARGV" eq '--self-test')
{
	my %rule_of = (good => '', catalog => 2);

	@ARGV = ();
	@rules = ('sql: the rules for update scripts judge their samples correctly');
	while (my $sample = <DATA>)
	{
		my ($kind, $sql) = $sample =~ /^(\w+)\s+(.*)/ or next;
		my %broken = map { $_->[0] => 1 } check_update("$invalidation\n" . $sql =~ s/<NL>/\n/gr);

		found(0, "not judged \"$kind\"", $sql) if join(' ', sort keys %broken) ne $rule_of{$kind};
	}
	found(0, 'a script without the invalidation passes') unless grep { $_->[0] == 3 } check_update("-- $invalidation\n");
}

foreach my $file (@ARGV)
{
	open my $in, '<', $file or die "$file: $!";
	my $text = do { local $/; <$in> };

	if ($file =~ m{(?:^|/)sql/upgrade/})
	{
		my $is_part = $file !~ m{--|/00_}; # the first part of a script has the invalidation

		found($_->[0], "$file:$_->[1]", $_->[2]) foreach check_update($is_part ? "$text\n$invalidation" : $text);
	}

	# a procedure that commits cannot have a SET clause
	my %commits = map { $_ => 1 } $text =~ /^CREATE (?:OR REPLACE )?PROCEDURE ([\w.]+)[^;\$]*\$\$[^\$]*\bCOMMIT;/mg;

	# Comments and bodies in quotes become blanks of the same number of lines; so a semicolon ends a statement.
	$text =~ s{(--[^\n]*)|(/\*.*?\*/)|('(?:[^']|'')*')|(\$([A-Za-z_]\w*)?\$.*?\$(?(5)\5)\$)}
			{ my ($old, $comment) = ($&, defined $1 || defined $2); (my $lines = $old) =~ s/[^\n]//g; $comment ? " $lines" : "''$lines" }gsex;

	my $line = 1;
	my @statements;
	my $open = ''; # a body in standard SQL (BEGIN ATOMIC … END) has semicolons inside
	foreach my $part (split /(?<=;)/, $text)
	{
		$open .= $part;
		next if $open =~ /\bBEGIN\s+ATOMIC\b/i && $open !~ /\bEND\s*;\s*$/i;
		push @statements, $open;
		$open = '';
	}
	push @statements, $open;

	foreach my $s (@statements)
	{
		my ($lead) = $s =~ /^(\s*)/;
		my $at = $line + ($lead =~ tr/\n//);
		$line += ($s =~ tr/\n//);
		if ($s =~ /^\s*CREATE\s+(?:OR\s+REPLACE\s+)?(FUNCTION|PROCEDURE)\s+([\w.]+)/i)
		{
			my $name = $2;
			my ($language) = $s =~ /\bLANGUAGE\s+'?(\w+)/i;
			# names in a body of standard SQL were resolved when it was created
			next if ($language // 'sql') =~ /^(?:c|internal|plproxy)$/i || $s =~ /\bBEGIN\s+ATOMIC\b|\bRETURN\b/i;
			found(0, "$file:$at", $name) unless $commits{$name} || $s =~ /\bSET\s+search_path\b/i;
		}
		# these show nothing that the caller does not know, and "queen ls" needs them for roles that were granted list_jobs by hand
		my $reads_no_data = $s =~ /^\s*GRANT EXECUTE ON FUNCTION queen\.optional, queen\.job_type, queen\.job_arguments, queen\.error_cause, queen\.event_row, queen\.has_right TO PUBLIC\s*;?\s*$/;
		# this one changes nothing, and answers only the holder of a lease
		my $needs_lease = $s =~ /^\s*GRANT EXECUTE ON FUNCTION queen\.check_lease TO PUBLIC\s*;?\s*$/;
		found(1, "$file:$at") if !$reads_no_data && !$needs_lease && $s =~ /^\s*GRANT\b.*\bTO\b[^;]*\bPUBLIC\b/is;
		found(1, "$file:$at") if $s =~ /^\s*ALTER\s+DEFAULT\s+PRIVILEGES\b.*\bGRANT\b.*\bPUBLIC\b/is;
	}
}

my $failed = 0;
foreach my $rule (@rules)
{
	my @what = @{ $findings{$rule} // [] };
	print @what ? "not ok $rule\n" : "ok $rule\n";
	print "    $_\n" foreach @what;
	$failed = 1 if @what;
}
exit $failed;

__DATA__
catalog   UPDATE pg_proc SET pronargs = 2;
catalog   update only<NL>"pg_catalog"."pg_proc" p set pronargs = 2;
catalog   INSERT INTO pg_catalog.pg_depend VALUES (1);
catalog   WITH gone AS (DELETE /* why */ FROM pg_init_privs RETURNING 1) SELECT 1;
catalog   MERGE INTO pg_class c USING t ON true WHEN MATCHED THEN DO NOTHING;
catalog   TRUNCATE pg_description;
catalog   TRUNCATE TABLE queen.job_keys, pg_description;
catalog   COPY pg_enum FROM stdin;
catalog   DO $$ BEGIN -- it's needed<NL>DELETE FROM pg_shdepend; END $$;
catalog   DO $x$ BEGIN EXECUTE 'UPDATE pg_proc SET prosrc = ''f'''; END $x$;
catalog   DO $$ BEGIN EXECUTE 'UPDATE ' || 'pg_proc SET prosrc = 1'; END $$;
catalog   DO $$ BEGIN EXECUTE E'UPDATE\npg_proc SET prosrc = 1'; END $$;
catalog   DO $$ BEGIN EXECUTE format('DELETE FROM %I', 'pg_depend'); END $$;
catalog   DO $$ BEGIN EXECUTE format($f$DELETE FROM pg_catalog.%I$f$, name); END $$;
catalog   SELECT '--'; UPDATE pg_proc SET pronargs = 2;

good      -- UPDATE pg_proc
good      COMMENT ON FUNCTION queen.f() IS 'Does not UPDATE pg_proc; nor DELETE FROM pg_depend.';
good      UPDATE queen.queues SET name = relname FROM pg_class;
good      INSERT INTO pg_temp.seen SELECT oid FROM pg_proc FOR UPDATE;
good      SELECT pg_catalog.pg_extension_config_dump('queen.job_keys', '');
