#!/bin/bash
mkdir cases && cd cases || exit
echo 'limits: {standstill: 40s}' >policy.yaml

# The training saves every fifth step and at SIGTERM, and resumes from its newest save. Its first attempt misbehaves after step 12.
cat >train.pl <<'PERL'
my ($case, $dir) = @ARGV[0, 2];
my $is_first = $ENV{MUSTER_ATTEMPT} == 1;
my ($first) = sort { $b <=> $a } map { /(\d+)\.safetensors$/ } glob "$dir/*";
my $stops;
($|, $SIG{TERM}) = (1, sub { $stops = 1 });

sub save {
  my $header = '{"optimizer.exp_avg":{"dtype":"F32","shape":[65536],"data_offsets":[0,262144]}}';
  mkdir $dir;
  open my $file, '>', "$dir/step-$_[0].safetensors" or die "save: $!";
  print $file pack('Q<', length $header), $header, pack('f<', 0.5) x 65536;
}

sub evaluate {
  for (my $end = time + 90; time < $end; sleep 1) {
    open my $file, '>', 'evaluation' or die "evaluate: $!";
    print $file 'x' x 2**20;
  }
}

print "resumed from $first\n" if $first;
for my $step ($first + 1 .. 9999) {
  sleep 1;
  print "step $step loss 0.5\n";
  save($step) if $step % 5 == 0 || $stops;
  print "saved $step at a notice\n" if $stops;
  exit if $stops || $step >= 20 && !($is_first && $case =~ /notice|found/);
  next unless $is_first && $step == 12;
  exit 1 if $case eq 'crash';
  $SIG{TERM} = 'DEFAULT', sleep 9999 if $case =~ /hang|redirected/;
  evaluate() if $case =~ /evaluation/;
  push @held, 'x' x 2**24 for 1 .. ($case =~ /memory/ ? 180 : 0);
}
PERL

# submit takes a redirection of the training's output, and options.
submit() {
  job=$(sbatch --parsable -J "$name" -o "$name.out" --mem=100M --policy policy.yaml "${@:2}" \
    --wrap "srun sh -c 'exec perl train.pl $name --save $name $1'")
}
await() {
  for _ in {1..300}; do
    eval "$1" >/dev/null 2>&1 && return
    sleep 2
  done
  return 1
}
ends_as() {
  await "scontrol show job $job | grep -E 'JobState=(COMPLETED|FAILED|OUT_OF_MEMORY)'" && scontrol -o show job "$job" | grep -q "JobState=$1"
}
completes_after() { ends_as "COMPLETED.* Restarts=$1 "; }
was_hung() { muster postmortem "$job" | grep -q 'no node has shown any work'; }

crash() { submit '' --checkpoint-dir=crash && completes_after 1 && grep -q 'resumed from 10' crash.out; }
hang() { submit '' --checkpoint-dir=hang && completes_after 1 && was_hung && grep -q 'resumed from 10' hang.out; }
silent_evaluation() { submit '' && completes_after 0; }
redirected_log() {
  submit '>>train.log' && completes_after 1 && was_hung && muster show job "$job" | grep -q 'by the loss in its output'
}
found_saves() { submit '' && await "muster checkpoint list $job | grep ' complete'" && scancel "$job"; }
notice() {
  submit '' --checkpoint-dir=notice && await 'grep "step 12 " notice.out' && muster restart "$job" --grace 1m >/dev/null &&
    completes_after 1 && grep -q "resumed from $(sed -n 's/saved \(.*\) at a notice/\1/p' notice.out)$" notice.out
}
out_of_memory() { submit '' --on-failure=out-of-memory:fail && ends_as OUT_OF_MEMORY; }

run() {
  name=$1
  if "$name"; then
    echo "$name: ok"
  else
    echo "$name: failed"
    muster show job "$job"
    muster postmortem "$job"
    tail -5 "$name.out"
    scancel "$job"
  fi >"$name.result" 2>&1
}

together=(crash hang silent_evaluation redirected_log found_saves notice)
for name in "${together[@]}"; do run "$name" & done
wait
run out_of_memory # Without cgroups for jobs, it could end another case.
for name in "${together[@]}" out_of_memory; do cat "$name.result"; done
