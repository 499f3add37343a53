package store

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/checkpoint/content"
	"github.com/muster-hpc/muster/checkpoint/internal/savename"
	"github.com/muster-hpc/muster/checkpoint/store/internal/aside"
	"github.com/muster-hpc/muster/proto/lazyregexp"
)

const verbPointers = "pointers"

// Bounds of the search for pointers.
const (
	maxWalked      = 2_000_000 // directory entries outside checkpoints; beyond it nothing is deleted
	maxPointerFile = 64 << 10  // bytes of a file such as "latest" or "best.json"
	maxStateFile   = 64 << 20  // bytes searched of trainer_state.json, or of the structure of a Lightning checkpoint
)

// subject is a checkpoint that a pointer may name.
type subject struct {
	// Root is the directory of its step, or Path.
	Path, Root string
	Step       uint64
	// Stays is set if it is kept anyway, so that what it names is needed.
	Stays bool
	// Series is the same for the successive saves of one thing.
	Series string
	// Complete is set if its files can stand in for those of an older step.
	Complete bool
}

// pointerSearch finds the checkpoints that links, pointer files and other checkpoints name.
type pointerSearch struct {
	subjects []subject
	// real has each subject's Root with links resolved.
	real []string
	// stays tells the checkpoints by path, and whether each is kept anyway.
	stays  map[string]bool
	held   map[string]string
	walked int
}

// findPointers returns why subjects must be kept, by path.
func (o *order) findPointers() (map[string]string, error) {
	s := &pointerSearch{subjects: o.Subjects, held: map[string]string{}, stays: map[string]bool{}}
	for _, c := range o.Subjects {
		real, err := filepath.EvalSymlinks(c.Root)
		if err != nil {
			real = c.Root
		}
		s.real, s.stays[c.Path] = append(s.real, real), c.Stays
		if isOtherUsers(c.Path) {
			s.held[c.Path] = "another user owns it"
		}
	}
	for _, dir := range o.Declared {
		if err := errors.Join(s.walk(dir, ""), s.linksIn(filepath.Dir(dir))); err != nil {
			return nil, fmt.Errorf("find references to the checkpoints in %s: %w", dir, err)
		}
	}
	if err := s.followDeclared(savename.Compile(o.Known.Layout)); err != nil {
		return nil, fmt.Errorf("read the pointers of the job's layout: %w", err)
	}
	if err := s.holdLastCopies(); err != nil {
		return nil, fmt.Errorf("compare the parts of the checkpoints: %w", err)
	}
	return s.held, nil
}

// followDeclared holds what the pointers of a job's layout name, whatever they are called. The other pointers count too, because a
// wrong guess here only keeps more.
func (s *pointerSearch) followDeclared(pattern *savename.Pattern) error {
	visited := map[string]bool{}
	for _, c := range s.subjects {
		dir := filepath.Dir(c.Root)
		if visited[dir] {
			continue
		}
		visited[dir] = true
		for _, path := range pattern.Pointers(dir) {
			info, err := os.Lstat(path)
			switch {
			case err != nil:
			case info.Mode()&fs.ModeSymlink != 0:
				s.followLink(path, "")
			case info.Mode().IsRegular():
				err = s.readPointerFile(path, dir)
			}
			if err != nil && !isAbsent(err) {
				return err
			}
		}
	}
	return nil
}

func isOtherUsers(path string) bool {
	defer hasAdvanced.Store(true)
	info, err := os.Lstat(path)
	return err == nil && isOthers(info)
}

func isOthers(info fs.FileInfo) bool {
	stat, ok := info.Sys().(*syscall.Stat_t)
	return ok && int(stat.Uid) != os.Geteuid()
}

// isAbsent reports whether an error only says that there is nothing that the job could use either.
func isAbsent(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.ENOTDIR) || errors.Is(err, syscall.ELOOP)
}

// list calls visit for each entry of a directory.
func (s *pointerSearch) list(dir string, visit func(path string, e fs.DirEntry) error) error {
	f, err := os.Open(dir)
	if isAbsent(err) {
		return nil
	}
	if err != nil {
		return err
	}
	defer f.Close()
	for {
		entries, err := f.ReadDir(4096)
		if errors.Is(err, io.EOF) || isAbsent(err) {
			return nil
		}
		if err != nil {
			return err
		}
		if s.walked > maxWalked {
			return fmt.Errorf("there are more than %d files; declare a directory that has only checkpoints", maxWalked)
		}
		for _, e := range entries {
			hasAdvanced.Store(true)
			if err := visit(filepath.Join(dir, e.Name()), e); err != nil && !isAbsent(err) {
				return err
			}
		}
	}
}

// linksIn follows the links in the directory above a declared one: "best" often lies beside "checkpoints/".
func (s *pointerSearch) linksIn(dir string) error {
	return s.list(dir, func(path string, e fs.DirEntry) error {
		if s.walked++; e.Type()&fs.ModeSymlink != 0 {
			s.followLink(path, "")
		}
		return nil
	})
}

// walk searches a directory and those below it. inside is the checkpoint that it is part of, if any.
func (s *pointerSearch) walk(dir, inside string) error {
	return s.list(dir, func(path string, e fs.DirEntry) error {
		owner := inside
		if _, isCheckpoint := s.stays[path]; isCheckpoint {
			owner = path
		}
		if owner == "" { // Hundreds of checkpoints may have thousands of shards each.
			s.walked++
		}
		switch {
		case strings.HasPrefix(e.Name(), removing), strings.HasPrefix(e.Name(), aside.Prefix):
		case e.Type()&fs.ModeSymlink != 0:
			s.followLink(path, owner)
		case e.IsDir():
			return s.walk(path, owner)
		case e.Type().IsRegular() && (owner == "" || s.stays[owner]):
			return s.readPointer(path, owner)
		}
		return nil
	})
}

// followLink holds the checkpoint that a link leads to or into, unless the link is part of that checkpoint.
func (s *pointerSearch) followLink(link, owner string) {
	targets := []string{}
	if real, err := filepath.EvalSymlinks(link); err == nil {
		targets = append(targets, real)
	}
	written, err := os.Readlink(link)
	if err == nil && !filepath.IsAbs(written) {
		targets = append(targets, filepath.Join(filepath.Dir(link), written))
	} else if err == nil {
		targets = append(targets, filepath.Clean(written))
	}
	why := fmt.Sprintf("the link %s points to it", link)
	if err == nil && len(targets) == 1 && owner == "" { // it leads nowhere here: it may have been made in a container, or before a move
		s.holdNamed(written, filepath.Dir(link), why)
	}
	for i, c := range s.subjects {
		leadsThere := slices.ContainsFunc(targets, func(t string) bool { return checkpoint.Within(t, s.real[i]) || checkpoint.Within(t, c.Root) })
		if leadsThere && !checkpoint.Within(link, c.Root) {
			s.hold(c, why)
		}
	}
}

func (s *pointerSearch) hold(c subject, why string) {
	if before, isHeld := s.held[c.Path]; !isHeld || why < before { // the same reason in whatever order directories are listed
		s.held[c.Path] = why
	}
}

// holdNamed holds the checkpoints that a path may mean which was written down in dir. The writer's working directory and mounts are not
// known, so the last name is enough for a checkpoint in dir.
func (s *pointerSearch) holdNamed(named, dir, why string) {
	named = filepath.Clean(named)
	for strings.HasPrefix(named, "../") {
		named = named[len("../"):]
	}
	for _, c := range s.subjects {
		isBeside := filepath.Dir(c.Root) == dir && slices.Contains(strings.Split(named, "/"), filepath.Base(c.Root))
		isBelow := checkpoint.Within(c.Root, dir) || strings.Contains(named, "/")
		endsSo := strings.HasSuffix(c.Root, "/"+strings.TrimPrefix(named, "/")) || strings.HasSuffix(c.Path, "/"+strings.TrimPrefix(named, "/"))
		if isBeside || (isBelow && endsSo) || checkpoint.Within(named, c.Root) {
			s.hold(c, why)
		}
	}
}

var (
	// pointerFile is the name of a small file that names a checkpoint: DeepSpeed's "latest", Megatron-LM's tracker, NeMo's "LOWEST_VAL.txt",
	// TensorFlow's "checkpoint", and the "best.json" of a training script.
	pointerFile = lazyregexp.New(`(?i)^(checkpoint|([^.]*[-_])?(latest|last|best|lowest|highest|tracker)([-_][^.]*)?(\.(txt|json|ya?ml))?)$`)
	// word is a path or a number in a pointer file.
	word = lazyregexp.New(`[^\s"',:\[\]{}]+`)
	// bestModel finds Hugging Face Trainer's record without parsing the file, which may be large, cut off, or have NaN in it.
	bestModel = lazyregexp.New(`"best_model_checkpoint"\s*:\s*("(?:[^"\\]|\\.)*")`)
	// lightningState is where Lightning saves its callbacks' state: the file itself, or one in the directory of FSDP or DeepSpeed.
	lightningState = lazyregexp.New(`\.ckpt(/meta\.pt|/checkpoint/(zero_pp_rank_0_)?mp_rank_00_model_states\.pt)?$`)
)

// readPointer holds what a file names, if it is of a kind that names checkpoints. owner is the checkpoint that it is part of, if any.
func (s *pointerSearch) readPointer(path, owner string) error {
	dir := filepath.Dir(path)
	if owner != "" {
		dir = filepath.Dir(owner)
	}
	switch name := filepath.Base(path); {
	case name == "trainer_state.json":
		return s.readTrainerState(path, dir)
	case lightningState.MatchString(path):
		return s.readLightningState(path, dir)
	case owner == "" && pointerFile.MatchString(name):
		return s.readPointerFile(path, dir)
	}
	return nil
}

func readHead(path string, limit int64) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, limit))
}

func (s *pointerSearch) readTrainerState(path, dir string) error {
	data, err := readHead(path, maxStateFile)
	if err != nil {
		return err
	}
	var best string
	if m := bestModel.FindSubmatch(data); m != nil && json.Unmarshal(m[1], &best) == nil && best != "" {
		s.holdNamed(best, dir, fmt.Sprintf("%s names it as best_model_checkpoint", path))
	}
	return nil
}

// readLightningState holds the checkpoints whose names are in a Lightning checkpoint: ModelCheckpoint's best_model_path, best_k_models and
// last_model_path.
func (s *pointerSearch) readLightningState(path, dir string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	archive, err := content.OpenArchive(f, info.Size())
	var torn content.Torn
	if errors.As(err, &torn) || errors.Is(err, content.ErrUnknown) {
		return nil
	}
	if err != nil {
		return err
	}
	_, state := archive.Structure(maxStateFile) // the callbacks come after the model and the optimizer
	for _, c := range s.subjects {
		name := filepath.Base(c.Path)
		if filepath.Dir(c.Path) != dir {
			name = filepath.Join(filepath.Base(filepath.Dir(c.Path)), name)
		}
		isNear := checkpoint.Within(c.Path, filepath.Dir(dir))
		if !c.Stays && isNear && strings.HasSuffix(name, ".ckpt") && bytes.Contains(state, []byte(name)) {
			s.hold(c, fmt.Sprintf("%s names it as a best or last model", path))
		}
	}
	return nil
}

func (s *pointerSearch) readPointerFile(path, dir string) error {
	data, err := readHead(path, maxPointerFile)
	if err != nil {
		return err
	}
	why := fmt.Sprintf("%s names it", path)
	for _, w := range word.FindAllString(string(data), -1) {
		s.holdNamed(w, dir, why)
		step, err := strconv.ParseUint(w, 10, 64)
		for _, c := range s.subjects {
			if err == nil && c.Step == step && step != 0 && checkpoint.Within(c.Path, dir) {
				s.hold(c, why)
			}
		}
	}
	return nil
}
