package joblog

import (
	"fmt"
	"os"
	"runtime"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hpc/muster/node/internal/usage"
	"github.com/muster-hpc/muster/node/run"
)

func TestAFreshLogIsReadFromItsFirstLineToItsLast(t *testing.T) {
	for name, flag := range map[string]int{"redirected": os.O_TRUNC, "appended": os.O_APPEND, "nameless": os.O_TRUNC} {
		t.Run(name, func(t *testing.T) {
			j := newJob(t)
			j.files.memory.began = time.Now().Add(-time.Second) // The clock of files is coarse.
			out := j.open("any", flag)
			kill := j.spawn(out)
			if name == "nameless" { // as in a container
				j.must(os.Remove(out.Name()))
			}
			train(out, 5, "1")
			j.expect("first 5, step 5")
			diverge(out, 6)
			kill()
			j.expect("failed after 5, first 6, step 7")
		})
	}
}

func TestTheLastLineCountsOfAnOlderLogThatIsFoundLate(t *testing.T) {
	for text, want := range map[string]string{
		"step 23 loss 2.5\nstep 24 loss 2.4\n": "step 24",
		"step: 7 loss: nan\n":                  "failed after 0",
		"loading\n":                            "",
		"":                                     "",
	} {
		j := newJob(t)
		out := j.open("train.log", os.O_APPEND)
		train(out, 900, "nan") // This leaves the position at the end, as Python's open does.
		j.startAgent("")
		j.spawn(out)
		if text != "" {
			fmt.Fprint(out, text)
			j.must(os.Chtimes(out.Name(), time.Time{}, time.Now())) // The clock of files is coarse.
		}
		j.expectOf(question{catchesUp: true, isLast: true}, want)
	}
}

func TestWhatOthersAppendDoesNotCount(t *testing.T) {
	j := newJob(t)
	own, other := j.open("train.log", os.O_APPEND), j.open("train.log", os.O_APPEND)
	train(other, 900, "nan")
	j.startAgent("")
	j.spawn(own)
	j.expect("")
	if logs := j.FoundLogs(0); len(logs) != 1 || logs[0].Offset == 0 {
		t.Errorf("the logs are %v", logs)
	}

	t.Log("a monitor's lines cost none of the job's")
	train(own, 5, "1")
	fmt.Fprintln(own, "saved")
	fmt.Fprintln(other, "GPU 0: 99 %")
	j.expect("first 5, step 5")

	t.Log("another training is noticed between the job's lines, and after them")
	train(other, 5, "nan")
	train(own, 6, "1")
	j.expect("first 6, step 6, KIND_LIKELY_DIVERGED")
	train(other, 901, "1")
	j.expect("")
	train(other, 902, "nan")
	train(own, 7, "1")
	j.expect("KIND_UNREAD_OUTPUT, step 7")
	train(own, 8, "nan")
	j.expect("step 8")
	train(own, 9, "nan")
	j.expect("failed after 7, step 9")
}

func TestOfAProgramsOtherFilesOnlyTextLogsAreRead(t *testing.T) {
	j := newJob(t)
	log, samples, binary := j.open("log.txt", 0), j.open("dialogues.jsonl", 0), j.open("000003.log", 0)
	train(j.open("old.log", 0), 9, "nan")
	input, err := os.Open(j.path("old.log"))
	j.must(err)
	defer input.Close()
	_, err = input.Read(make([]byte, 100))
	j.must(err)
	j.spawn(j.open("out", 0), log, samples, binary, input)
	train(samples, 9, "nan")
	fmt.Fprint(binary, "\x00\x01\nstep: 9  loss: nan\n")
	fmt.Fprintln(log, "submitted with --failure-pattern=FATAL")
	train(log, 5, "1")
	j.expect("first 5, step 5")
}

// BenchmarkEightRanks runs in real time: an iteration is a second, in which each rank prints ten steps to its output and
// to a log of its own. A rank has four workers, and each process 100 open files. They are listed without cgroups.
func BenchmarkEightRanks(b *testing.B) {
	const line = " iteration %d/ 900000 | consumed samples: 25600 | elapsed time per iteration (ms): 263.6 | learning rate: 1.0E-04 | " +
		"global batch size: 512 | lm loss: 8.184724E+00 | loss scale: 1.0 | grad norm: 1.128 | number of nan iterations: 0 |\n"
	j := newJob(b)
	b.Setenv(run.CookieVariable, j.dir)
	data := slices.Repeat([]*os.File{j.open("data.bin", 0)}, 100)
	var files []*os.File
	for rank := range 8 {
		b.Setenv("SLURM_PROCID", fmt.Sprint(rank))
		out, log := j.name(fmt.Sprint(rank, ".out")), j.open(fmt.Sprint(rank, ".log"), os.O_APPEND)
		files = append(files, out, log)
		for range 5 {
			j.spawn(out, append(data, log)...)
		}
	}
	j.cfg.Processes = func() map[uint32][]int { return usage.ListProcesses([]usage.Step{{Cookie: j.dir}}) }
	j.search.next = time.Now() // The credit of a job's first minute is used up.
	go j.Run(b.Context())
	b.Cleanup(func() { <-j.done })
	before, step := readProcessTime(), 0
	var printing time.Duration // This is the job's work.
	for b.Loop() {
		runtime.LockOSThread()
		printing -= readThreadTime()
		var text []byte
		for range 10 {
			step++
			text = fmt.Appendf(text, line, step)
		}
		for _, f := range files {
			_, err := f.Write(text)
			j.must(err)
		}
		printing += readThreadTime()
		runtime.UnlockOSThread()
		time.Sleep(time.Second)
	}
	b.ReportMetric(100*float64(readProcessTime()-before-printing)/float64(b.Elapsed()), "%core")
	if j.ReadToEnd(b.Context()); len(j.FoundLogs(0)) != 8 || !slices.Contains(j.events, fmt.Sprint("step ", step)) {
		b.Errorf("found %v, and reported %v", j.FoundLogs(0), j.events)
	}
}

func readProcessTime() time.Duration {
	var used syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &used)
	return time.Duration(used.Utime.Nano() + used.Stime.Nano())
}
