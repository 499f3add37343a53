// Command train stands in for a training program. It takes almost no processor time, and by default knows nothing of Muster.
//
// Its weights are a hash of the base model and of all steps, so a run that resumes correctly ends with the weights of an
// undisturbed one. It appends what it does to the file "record", as lines of "EVENT TRAINING STEP PATH CONTENT".
package main

import (
	"flag"
	"fmt"
	"hash/fnv"
	"log"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

const (
	lastStep     = 40
	saveInterval = 10
	// pauseStep is where the program waits, or stops with exitUnfinished.
	pauseStep      = 20
	exitUnfinished = 3
	// badStep is where a bad trial fails in every run.
	badStep = 25

	quickStep = 75 * time.Millisecond
	// slowStep follows a NaN. A real training would have hours to go, so this one must not end before anything can react.
	slowStep = 600 * time.Millisecond

	nan = "nan"
)

var (
	name = flag.String("name", "", "the training, which saves in out/NAME")
	book = flag.String("record", "record", "the file of its record")
	base = flag.String("base", "", "start from the newest save of this training")

	layout    = flag.String("layout", "trainer", "trainer, numbered or overwritten")
	pointer   = flag.String("pointer", "", "resume by a pointer to the newest save: link or text")
	keep      = flag.Int("keep", 0, "delete all but this number of saves")
	linksBest = flag.Bool("link-best", false, "link the first save as the best, and export it at the end")
	uploads   = flag.Bool("upload", false, "move each save to a bucket, and resume from there")
	fallsBack = flag.Bool("fall-back", false, "load an older save if the newest is torn")
	perStep   = flag.Int("samples-per-step", 1, "number the saves by samples")
	ignores   = flag.Bool("ignore-saves", false, "begin anew at every start")
	lingers   = flag.Duration("linger", 0, "pause in the middle of the last save")

	obeys        = flag.Bool("obey-notice", false, "save and exit with 0 once the notice file exists")
	loadsNamed   = flag.Bool("load-named", false, "resume from the save that Muster names")
	savesLocally = flag.Bool("local", false, "commit local checkpoints between the saves")
	evaluates    = flag.Bool("evaluate", false, "evaluate the save that Muster names, instead of training")

	format     = flag.String("log", "", "the log line, with {step} and {loss}")
	aside      = flag.String("also-print", "", "a line that follows each save")
	overflows  = flag.Bool("overflow", false, "print one loss that is not a number")
	savesOnEnd = flag.Bool("save-on-term", false, "save and exit on SIGTERM")
	wait       = flag.String("wait", "", "a command to wait for halfway; what it prints is a result")

	splitting = flag.String("splitting", "", "the training that exits with 3 halfway")
	waiting   = flag.String("waiting", "", "the training that waits")
	diverging = flag.String("diverging", "", "the training that always diverges")
	oversized = flag.String("oversized", "", "the training that always runs out of memory")
)

// state is what a save holds.
type state struct {
	step    int
	weights string
}

func main() {
	log.SetFlags(0)
	flag.Parse()
	if *evaluates {
		evaluate()
		return
	}
	check(os.MkdirAll(directoryOf(*name), 0o755))
	noteOverlap()
	terminated := make(chan os.Signal, 1)
	if *savesOnEnd {
		signal.Notify(terminated, syscall.SIGTERM)
	}
	if *obeys {
		go watchNotices(terminated)
	}

	s := resume()
	for s.step < lastStep {
		s = train(s)
		pause := quickStep
		if s.weights == nan {
			pause = slowStep
		}
		if isUsersTurn(s) {
			pause = time.Hour
		}
		select {
		case <-terminated:
			save(s)
			return
		case <-time.After(pause):
		}
		finishStep(s)
	}
	record("result", s.step, "model", s.weights)
	if *linksBest {
		best, _ := load(bestLink()) // A link that dangles gives a wrong result.
		record("result", best.step, "best", mix(best.weights, "exported"))
	}
}

func resume() state {
	if *ignores {
		return begin()
	}
	s, isFound := loadOffered()
	if !isFound {
		s, isFound = loadNewest(*name)
	}
	if !isFound {
		s = begin()
	}
	record("resumed", s.step, "-", s.weights)
	return s
}

func begin() state {
	if *base == "" {
		return state{weights: mix("", *name)}
	}
	s, isFound := loadNewest(*base)
	if !isFound {
		crash("FileNotFoundError: no base model")
	}
	return state{weights: mix(s.weights, *name)}
}

func train(s state) state {
	s.step++
	s.weights = mix(s.weights, fmt.Sprint(s.step))
	switch isBadStep := s.step == badStep; {
	case strikes("crash", s.step):
		crash("RuntimeError: DataLoader worker exited unexpectedly")
	case strikes("kill", s.step):
		killSupervisor()
	case isBadStep && *name == *oversized:
		crash("torch.OutOfMemoryError: CUDA out of memory. Tried to allocate 2.00 GiB")
	case isBadStep && *name == *diverging, strikes("nan", s.step), strikes("inherited-nan", s.step):
		s.weights = nan
		record("diverged", s.step, "-", nan)
	}
	loss := fmt.Sprintf("%.4f", 2+10/float64(s.step+2))
	if s.weights == nan || *overflows && s.step == 6 {
		loss = nan
	}
	fmt.Println(strings.NewReplacer("{step}", fmt.Sprint(s.step), "{loss}", loss).Replace(*format))
	return s
}

// finishStep does what follows an update.
func finishStep(s state) {
	if s.step%saveInterval == 0 {
		save(s)
		if *aside != "" {
			fmt.Println(*aside)
		}
	}
	if *savesLocally && s.step%saveInterval == localInterval {
		saveLocally(s)
	}
	if *uploads && s.step%saveInterval == 2 {
		upload()
	}
	if s.step != pauseStep {
		return
	}
	if *name == *waiting {
		answer, err := exec.Command("sh", "-c", *wait).Output()
		check(err)
		if score := strings.TrimSpace(string(answer)); score != "" {
			record("result", s.step, "score", score)
		}
	}
	if *name == *splitting {
		os.Exit(exitUnfinished)
	}
}

func mix(weights, input string) string {
	if weights == nan {
		return nan
	}
	hash := fnv.New64a()
	hash.Write([]byte(weights + input))
	return fmt.Sprintf("%016x", hash.Sum64())
}

// noteOverlap locks the training until the process ends.
func noteOverlap() {
	lock, err := syscall.Open(*name+".lock", syscall.O_CREAT|syscall.O_RDONLY|syscall.O_CLOEXEC, 0o644)
	check(err)
	if syscall.Flock(lock, syscall.LOCK_EX|syscall.LOCK_NB) != nil {
		record("overlapped", 0, "-", "-")
	}
}

// isFault compares with $FAULT, which is "KIND TRAINING STEP".
func isFault(kind string, step int) bool {
	return os.Getenv("FAULT") == fmt.Sprint(kind, " ", *name, " ", step)
}

// strikes reports whether the fault is due. A fault strikes once.
func strikes(kind string, step int) bool {
	if !isFault(kind, step) || os.Mkdir("struck", 0o755) != nil {
		return false
	}
	record("fault", step, "-", kind)
	return true
}

// isUsersTurn reports whether the program waits for what the test does to its job, and asks for that in the record.
func isUsersTurn(s state) bool {
	for _, act := range []string{"requeue", "drain", "resubmit", "roll-back"} {
		if strikes(act, s.step) {
			record("awaits", s.step, "-", act)
			return true
		}
	}
	hasLeftNaN := isFault("inherited-nan", s.step-saveInterval) && os.Mkdir("left", 0o755) == nil
	if hasLeftNaN {
		record("awaits", s.step, "-", "resubmit")
	}
	return hasLeftNaN
}

// killSupervisor stands in for the death of a node, which the other jobs there would not survive. The script names its own
// supervisor. The cluster is at fault, so the job restarts under --requeue too.
func killSupervisor() {
	var pid int
	_, err := fmt.Sscan(os.Getenv("SUPERVISOR"), &pid)
	check(err)
	signal.Reset() // A dead node saves nothing.
	check(syscall.Kill(pid, syscall.SIGKILL))
	time.Sleep(time.Hour)
}

func record(event string, step int, path, content string) {
	file, err := os.OpenFile(*book, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	check(err)
	_, err = fmt.Fprintln(file, event, *name, step, path, content)
	check(err)
	check(file.Close())
}

func directoryOf(training string) string { return filepath.Join("out", training) }

func crash(exception string) {
	log.Fatalf("Traceback (most recent call last):\n  File \"train.py\", line 71, in <module>\n%s", exception)
}

func check(err error) {
	if err != nil {
		crash("OSError: " + err.Error())
	}
}
