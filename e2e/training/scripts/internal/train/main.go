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

	loaderVariable = "IS_LOADER"
)

var (
	name = flag.String("name", "", "the training, which saves in out/NAME")
	book = flag.String("record", "record", "the file of its record")
	base = flag.String("base", "", "start from the newest save of this training")
	// A busy machine can start one of two concurrent trainings when the other's three seconds are over.
	company = flag.Int("beside", 0, "wait until so many trainings have started since the script did")

	layout    = flag.String("layout", "trainer", "trainer, numbered or overwritten")
	pointer   = flag.String("pointer", "", "resume by a pointer to the newest save: link or text")
	keep      = flag.Int("keep", 0, "delete all but this number of saves")
	linksBest = flag.Bool("link-best", false, "link the first save as the best, and export it at the end")
	uploads   = flag.Bool("upload", false, "move each save to a bucket, and resume from there")
	fallsBack = flag.Bool("fall-back", false, "load an older save if the newest is torn")
	perStep   = flag.Int("samples-per-step", 1, "number the saves by samples")
	ignores   = flag.Bool("ignore-saves", false, "begin anew at every start")
	lingers   = flag.Duration("linger", 0, "pause in the middle of the last save")

	averages  = flag.Bool("also-average", false, "write each save to out/NAME-ema too")
	isPerRun  = flag.Bool("directory-per-start", false, "save in a new directory below out/NAME, and resume from any of them")
	hasLoader = flag.Bool("loader", false, "keep a child process, and terminate it at the end")
	isSmaller = flag.Bool("smaller", false, "fit into memory, in spite of --oversized")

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
	if os.Getenv(loaderVariable) != "" {
		time.Sleep(time.Hour)
		return
	}
	makeDirectories()
	noteOverlap()
	terminated := make(chan os.Signal, 1)
	if *savesOnEnd {
		signal.Notify(terminated, syscall.SIGTERM)
	}
	if *obeys {
		go watchNotices(terminated)
	}

	if *hasLoader {
		defer stopLoader(startLoader())
	}

	s := resume()
	awaitCompany()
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
	if strikes("crash-at-exit", lastStep) {
		log.Print("terminate called without an active exception")
		die()
	}
}

// startLoader starts a child with the same command line, as a worker of a data loader has.
func startLoader() *exec.Cmd {
	loader := exec.Command(os.Args[0], os.Args[1:]...)
	loader.Env = append(os.Environ(), loaderVariable+"=1")
	loader.Stdout, loader.Stderr = os.Stdout, os.Stderr
	loader.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	check(loader.Start())
	return loader
}

func stopLoader(loader *exec.Cmd) {
	_ = loader.Process.Signal(syscall.SIGTERM) // A signal to the whole job may have ended it.
	_ = loader.Wait()                          // It reports the signal.
}

// originalName returns the name of the training before its script was reworded. $RENAMED has words such as "base=pre".
func originalName() string {
	for pair := range strings.FieldsSeq(os.Getenv("RENAMED")) {
		if original, isRenamed := strings.CutPrefix(pair, *name+"="); isRenamed {
			return original
		}
	}
	return *name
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

// awaitCompany gives up after a while, because another training may fail before it has resumed.
func awaitCompany() {
	for deadline := time.Now().Add(20 * time.Second); *company > 0 && time.Now().Before(deadline); time.Sleep(quickStep) {
		lines, err := os.ReadFile(*book)
		check(err)
		if _, sinceStart, _ := strings.CutLast(string(lines), "began\n"); strings.Count(sinceStart, "resumed ") >= *company {
			return
		}
	}
}

func begin() state {
	if *base == "" {
		return state{weights: mix("", originalName())}
	}
	s, isFound := loadNewest(*base)
	if !isFound {
		crash("FileNotFoundError: no base model")
	}
	return state{weights: mix(s.weights, originalName())}
}

func train(s state) state {
	s.step++
	s.weights = mix(s.weights, fmt.Sprint(s.step))
	switch isBadStep := s.step == badStep; {
	case strikes("crash", s.step):
		crash("RuntimeError: DataLoader worker exited unexpectedly")
	case isFault("lasting-crash", s.step):
		record("fault", s.step, "-", "lasting-crash")
		crash("IndexError: index 50304 is out of bounds")
	case strikes("sigkill", s.step):
		die()
	case strikes("server-crash", s.step):
		killServer()
	case strikes("kill", s.step):
		killSupervisor()
	case isBadStep && *name == *oversized && !*isSmaller:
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
	if s.step == pauseStep && *name == *waiting { // A restart after the save would not repeat this.
		answer, err := exec.Command("sh", "-c", *wait).Output()
		check(err)
		if score := strings.TrimSpace(string(answer)); score != "" {
			record("result", s.step, "score", score)
		}
	}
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
	if s.step == pauseStep && *name == *splitting {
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

func record(event string, step int, path, content string) {
	file, err := os.OpenFile(*book, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	check(err)
	_, err = fmt.Fprintln(file, event, originalName(), step, path, content)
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
