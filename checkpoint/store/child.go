package store

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/checkpoint/internal/savename"
	"github.com/muster-hpc/muster/checkpoint/layout"
	"github.com/muster-hpc/muster/checkpoint/store/internal/aside"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Bounds of the child: a user's directory must not kill the agent or slow the training.
const (
	softMemory = 192 << 20
	hardMemory = 2 << 30
	niceness   = 10
)

const (
	verbScan    = "scan"
	verbInspect = "inspect"
	verbVerify  = "verify"
	verbRemove  = "remove"
)

// order is what the child is told.
type order struct {
	Verb     string
	Path     string
	Declared []string `json:",omitempty"`
	Known    known
	Limit    time.Duration
	// ClockOffset is what must be added to the wall clock to get the cluster's time.
	ClockOffset time.Duration
	Remember    bool
	Memory      json.RawMessage     `json:",omitempty"`
	Entries     []entered           `json:",omitempty"`
	Remove      []removal           `json:",omitempty"`
	Places      []Place             `json:",omitempty"`
	Subjects    []subject           `json:",omitempty"`
	Ledger      []*apiv1.Checkpoint `json:",omitempty"`
	Rules       Rules
	CopyLimit   time.Duration `json:",omitempty"`
}

// known is what is known about who writes.
type known struct {
	Format      apiv1.CheckpointFormat
	Since       time.Time
	Spared      []string `json:",omitempty"`
	Writing     bool
	LikelyRanks int

	SamplesWeights bool
	IsShallow      bool
	KeepsTimes     bool
	Layout         *apiv1.SaveLayout `json:",omitempty"`

	Depth    layout.Depth
	Recorded map[string]layout.Recorded `json:",omitempty"`
	Rejected []string                   `json:",omitempty"`
	Torn     []checkpoint.Found         `json:",omitempty"`
}

// entered is an entry of the ledger.
type entered struct {
	Path      string
	Format    apiv1.CheckpointFormat
	Verdict   apiv1.CheckpointVerdict
	Manifest  string
	Bytes     uint64
	AsidePath string
}

// removal is an entry whose files are to be removed, below a directory.
type removal struct {
	Directory string
	entered
}

// answer is what the child says.
type answer struct {
	Error    string              `json:",omitempty"`
	Found    []checkpoint.Found  `json:",omitempty"`
	Check    *Check              `json:",omitempty"`
	Moved    []*apiv1.Checkpoint `json:",omitempty"`
	Findings []*apiv1.Finding    `json:",omitempty"`
	Copy     string              `json:",omitempty"`
	Held     map[string]string   `json:",omitempty"`
	Memory   json.RawMessage     `json:",omitempty"`
}

// where names what the order is about, for sentences and to know a file system that hangs.
func (o *order) where() string {
	switch {
	case len(o.Entries) > 0:
		return o.Entries[0].Path
	case len(o.Remove) > 0:
		return o.Remove[0].Directory
	}
	return o.Path
}

// Main must be called first in main by every program that calls Scan, Inspect, Verify or Remove, and in TestMain where tests do. In the child
// process that looks at files it does that and does not return.
func Main() {
	if len(os.Args) != 2 || os.Args[1] != childVerb || os.Getenv(childVariable) != "1" {
		installed.Store(true)
		return
	}
	runtime.GOMAXPROCS(2)
	debug.SetMemoryLimit(softMemory)
	_ = syscall.Setrlimit(syscall.RLIMIT_DATA, &syscall.Rlimit{Cur: hardMemory, Max: hardMemory})
	_ = syscall.Setpriority(syscall.PRIO_PROCESS, 0, niceness)
	var o order
	d := json.NewDecoder(os.Stdin)
	if err := d.Decode(&o); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	go func() { // the caller is gone when its end of the pipe is
		_, _ = io.Copy(io.Discard, os.Stdin)
		os.Exit(1)
	}()
	var result answer
	done := make(chan struct{})
	go func() {
		defer close(done)
		result = o.carryOut()
	}()
	if !showAdvance(os.Stdout, o.Limit+killWait, done) || json.NewEncoder(os.Stdout).Encode(result) != nil {
		os.Exit(1)
	}
	os.Exit(0)
}

func (o *order) carryOut() (a answer) {
	var err error
	switch o.Verb {
	case verbScan:
		a, err = o.scan()
	case verbSearch:
		a.Found = o.search()
	case verbInspect:
		a.Found, err = o.inspect(o.Path, "")
	case verbVerify:
		a.Check, err = o.verify()
	case verbPointers:
		a.Held, err = o.findPointers()
	case verbSetAside:
		a.Moved, err = aside.SetAside(o.asideJob(&a))
	case verbBringBack:
		a.Moved, err = aside.BringBack(o.asideJob(&a))
	case verbKeep:
		err = o.keep(&a)
	case verbDiscard:
		err = aside.Discard(o.Ledger[0].JobId, o.Ledger[0].KeptCopy.GetAsidePath())
	case verbRemove:
		err = o.remove()
	default:
		err = fmt.Errorf("checkpoint/store knows no %q", o.Verb)
	}
	if err != nil {
		a.Error = err.Error()
	}
	return a
}

func (o *order) options(root string) layout.Options {
	return layout.Options{
		Each: several, Root: root, Format: o.Known.Format, Since: o.Known.Since, Spared: o.Known.Spared, Writing: o.Known.Writing,
		LikelyRanks: o.Known.LikelyRanks, SamplesWeights: o.Known.SamplesWeights, IsShallow: o.Known.IsShallow, Layout: o.Known.Layout,
		Depth: o.Known.Depth, Recorded: o.Known.Recorded, Rejected: o.Known.Rejected,
	}
}

// atOnce is how many files are asked for at a time. 10,000 files at 3 ms then take 2 s instead of 30; more would burden shared file servers.
const atOnce = 16

// several calls do for every number below n, several at a time.
func several(n int, do func(i int)) {
	var next atomic.Int64
	var group sync.WaitGroup
	for range min(n, atOnce) {
		group.Go(func() {
			for i := next.Add(1) - 1; i < int64(n); i = next.Add(1) - 1 {
				do(int(i))
				hasAdvanced.Store(true)
			}
		})
	}
	group.Wait()
}

func (o *order) scan() (a answer, err error) {
	options := o.options(o.Path)
	options.Declared = o.Declared
	if o.Remember {
		options.Memory = &layout.Memory{}
		if len(o.Memory) > 0 && json.Unmarshal(o.Memory, options.Memory) != nil {
			options.Memory = &layout.Memory{} // of another version
		}
	}
	revalidatePath(o.Path)
	if _, err := os.Stat(o.Path); errors.Is(err, fs.ErrNotExist) {
		return a, nil
	}
	a.Found = o.judge(o.Path, options)
	if o.Remember {
		a.Memory, err = json.Marshal(options.Memory)
	}
	return a, err
}

// inspect judges one path, or what lies below it. What names the newest checkpoint lies beside it, so that the directory above is looked at.
func (o *order) inspect(path, manifest string) ([]checkpoint.Found, error) {
	path, err := meant(path)
	if err != nil {
		return nil, err
	}
	above := filepath.Dir(path)
	options := o.options(above)
	options.Only, options.Entered = filepath.Base(path), manifest
	if !isListable(above) || path == above { // only the path itself may be looked at
		options.Only, options.Root, above = "", path, path
	}
	return o.judge(above, options), nil
}

func isListable(dir string) bool {
	opened, err := os.Open(dir)
	return err == nil && opened.Close() == nil
}

// meant returns the path of a checkpoint that somebody named: where a link such as "latest" leads now.
func meant(path string) (string, error) {
	revalidatePath(path)
	info, err := os.Lstat(path)
	if err == nil && info.Mode()&fs.ModeSymlink != 0 {
		return filepath.EvalSymlinks(path)
	}
	return path, err
}

// judge looks at what lies below a directory; no link leads out of it. The paths returned are absolute, and the times the cluster's.
func (o *order) judge(root string, options layout.Options) []checkpoint.Found {
	var files fs.FS
	isOfOtherUser := isOtherUsers
	if dir, err := os.OpenRoot(root); err != nil {
		files = closed{err}
	} else {
		defer dir.Close()
		confined := newRootFS(dir)
		files, isOfOtherUser = confined, confined.isOtherUsers
	}
	clock := fileClock{clusterNow: time.Now().Add(o.ClockOffset)}
	if !o.Known.KeepsTimes || !isNFS(root) {
		clock = readFileClock(root, o.ClockOffset)
	}
	options.Now, options.Since = clock.now(), clock.toFileTime(options.Since)
	found := layout.Judge(files, options)
	hasOwn := false
	for i := range found {
		clock.correct(&found[i])
		found[i].Path = filepath.Join(root, found[i].Path)
		if !found[i].IsPostponed {
			found[i].OtherUser = isOfOtherUser(found[i].Path)
			hasOwn = hasOwn || !found[i].OtherUser
		}
		if found[i].Unread {
			found[i].Reason = found[i].Path + ": " + found[i].Reason
		}
	}
	for i := range found { // Some mounts show one owner for all files, and a postponed checkpoint must not seem to differ.
		found[i].OtherUser = found[i].OtherUser || !hasOwn
	}
	return found
}

// closed is a directory that can't be opened.
type closed struct{ err error }

func (c closed) Open(string) (fs.File, error) { return nil, c.err }

// verify looks for the first entry that is as it was entered.
func (o *order) verify() (*Check, error) {
	check := &Check{}
	for _, e := range o.Entries {
		reason, manifest, err := o.compare(e)
		if err != nil {
			return nil, err
		}
		if reason == "" {
			check.Path, check.Manifest = e.Path, manifest
			break
		}
		check.Torn = append(check.Torn, Torn{Path: e.Path, Reason: reason})
	}
	return check, nil
}

// compare says why an entry is not as it was entered; "" if it is.
func (o *order) compare(e entered) (reason, manifest string, err error) {
	if e.isAside() {
		return o.compareAside(e)
	}
	o.Known.Format, o.Known.Since = e.Format, time.Time{}
	path, err := meant(e.Path)
	var found []checkpoint.Found
	if err == nil {
		found, err = o.inspect(path, e.Manifest)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return "it no longer exists", "", nil
	}
	if err != nil {
		return "", "", err
	}
	i := slices.IndexFunc(found, func(f checkpoint.Found) bool { return f.Path == path })
	switch {
	case i < 0:
		return "it no longer holds a checkpoint", "", nil
	case found[i].Unread:
		return "", "", errors.New(found[i].Reason)
	case e.Verdict != found[i].Verdict && found[i].Verdict != apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE:
		return found[i].Reason, "", nil
	case e.Manifest != "" && e.Manifest != found[i].Manifest:
		return "its files changed after it was recorded", "", nil
	}
	return "", found[i].Manifest, nil
}

// removing begins the name that a checkpoint has while its files are removed. Nobody takes a hidden directory for a checkpoint.
const removing = ".muster-removing-"

func (o *order) remove() error {
	var failed []error
	for _, r := range o.Remove {
		if err := o.removeOne(r); err != nil {
			failed = append(failed, fmt.Errorf("remove %s: %w", r.Path, err))
		}
	}
	return errors.Join(failed...)
}

// isStill tells whether what lies at an entry's path is what was entered: a job that went back to an older step saves under the same names again.
// Nothing at all is no error.
func (o *order) isStill(e entered) error {
	o.Known.Format = e.Format
	found, err := o.inspect(e.Path, e.Manifest)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	i := slices.IndexFunc(found, func(f checkpoint.Found) bool { return f.Path == e.Path })
	switch {
	case i < 0:
		return errors.New("the files there are not the recorded checkpoint")
	case found[i].Unread:
		return errors.New(found[i].Reason)
	case found[i].Manifest != e.Manifest:
		return errors.New("its files changed after it was recorded")
	}
	return nil
}

// spares returns an error if a path leads to a declared directory, or to one above it, by whatever links.
func (o *order) spares(path string) error {
	there, err := filepath.EvalSymlinks(path)
	if err != nil {
		return nil // nothing is there
	}
	for _, dir := range o.Declared {
		if real, err := filepath.EvalSymlinks(dir); err == nil && checkpoint.Holds(there, []string{real}) {
			return fmt.Errorf("it contains %s, a --checkpoint-dir of the job", dir)
		}
	}
	return nil
}

// removeOne removes what an entry means, below a directory. The directory's handle keeps links from leading out of it.
func (o *order) removeOne(r removal) error {
	if r.isAside() {
		return os.RemoveAll(r.AsidePath)
	}
	root, err := os.OpenRoot(r.Directory)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer root.Close()
	path, err := filepath.Rel(r.Directory, r.Path)
	if err != nil || path == "." || !filepath.IsLocal(path) {
		return errors.New("it is not below the declared directory")
	}
	if err := o.spares(r.Path); err != nil {
		return err
	}
	if err := o.isStill(r.entered); err != nil {
		return err
	}
	if err := o.removeMarker(root, r); err != nil {
		return err
	}
	above := filepath.Dir(path)
	hidden := fmt.Sprintf("%s%s-%d", removing, filepath.Base(path), os.Getpid()) // an interrupted call may have left another
	if err := root.Rename(path, filepath.Join(above, hidden)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	dir, err := root.Open(above)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer dir.Close()
	names, err := dir.Readdirnames(-1)
	for _, name := range names {
		if strings.HasPrefix(name, removing) {
			err = errors.Join(err, removeAll(root, filepath.Join(above, name)))
		}
	}
	return err
}

// removeMarker removes the marker that lies beside a described save. Without its save it would mislead the program.
func (o *order) removeMarker(root *os.Root, r removal) error {
	info, err := os.Lstat(r.Path)
	if err != nil {
		return nil // The removal of the save reports that, if it matters.
	}
	marker := savename.Compile(o.Known.Layout).MarkerBeside(r.Path, info.IsDir())
	relative, isBelow := strings.CutPrefix(marker, strings.TrimSuffix(r.Directory, "/")+"/")
	if !isBelow {
		return nil
	}
	if err := root.Remove(relative); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
