# perl tiny-app.pl web|worker|leak|flood|crash
# An application that costs almost nothing, so that 50 of them show what Muster costs. Each Debian has this much of Perl.
# `web` answers with $NAME and its version. Like gunicorn, it reads a whole body in one of $WORKERS processes.
use strict;
use IO::Socket::INET;

$| = 1;
my $role = shift;
# The faults begin when the deploy is over and the file $FAULTS exists.
sleep 1 until $role eq 'web' || (-e ($ENV{FAULTS} // '') && $role ne 'worker');
die "the worker crashes\n" if $role eq 'crash';
my ($chunk, @kept) = 8 << 20; # with a constant, Perl would make the text at its start, in each role
while ($role eq 'leak') { push @kept, 'x' x $chunk; select undef, undef, undef, 0.1 }
while ($role eq 'flood') { print map { unpack('H*', pack 'N*', map { rand 2**32 } 1 .. 16) . "\n" } 1 .. 500; select undef, undef, undef, 0.02 }

open my $file, '<', 'version' or die "version: $!";
my $body = "$ENV{NAME} " . <$file>;
my $server = IO::Socket::INET->new(LocalPort => $ENV{PORT}, Listen => 128, ReuseAddr => 1) or die "listen: $@";
$SIG{PIPE} = 'IGNORE';
for (2 .. $ENV{WORKERS} // 1) { fork or last }
while (my $client = $server->accept) {
  my $length = 0;
  while (my $line = <$client>) {
    $length = $1 if $line =~ /^content-length: (\d+)/i;
    next if $line ne "\r\n";
    read $client, my $upload, $length;
    print $client "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: ", length $body, "\r\n\r\n$body";
    last;
  }
}
