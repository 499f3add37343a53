package firsterror

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

const ranks = 16384

// bystanders returns a traceback of 2.8 kB with a few lines of advice for each of count ranks.
func bystanders(count int, exception string) string {
	var frames strings.Builder
	for i := range 19 {
		fmt.Fprintf(&frames, "  File \"/opt/venv/lib/python3.12/site-packages/torch/nn/modules/module.py\", line %d, in _call\n", 1700+i)
		frames.WriteString("    return forward_call(*args)\n")
	}
	one := strings.Replace(uncaught(exception), "    run()\n", "    run()\n"+frames.String(), 1)
	var all strings.Builder
	for rank := range count {
		label := fmt.Sprintf("[rank%d]: ", rank+1)
		all.WriteString(label + strings.ReplaceAll(one+advice, "\n", "\n"+label) + "\n")
	}
	return all.String()
}

// slowFile takes a time for each read, and counts the bytes.
type slowFile struct {
	*os.File
	storage *slowStorage
}

type slowStorage struct {
	delay time.Duration
	bytes int
}

func (f slowFile) ReadAt(data []byte, offset int64) (int, error) {
	time.Sleep(f.storage.delay)
	f.storage.bytes += len(data)
	return f.File.ReadAt(data, offset)
}

func (s *slowStorage) find(t *testing.T, step Step) (r Result) {
	synctest.Test(t, func(t *testing.T) {
		finder := &Finder{open: func(path string) (logFile, error) {
			opened, err := os.Open(path)
			return slowFile{opened, s}, err
		}}
		r = finder.Find(t.Context(), step)
		time.Sleep(s.delay) // A read that was left behind ends.
	})
	return r
}

func sharedFile(t testing.TB, text string) File {
	file := failedFile(t, text)
	file.IsLocal = false
	return file
}

func TestTheFirstErrorSurvivesTheTracebacksOfAllRanks(t *testing.T) {
	training := strings.Repeat("working\n", 1<<20) + steps
	lost := bystanders(ranks, reset)
	half := strings.Index(lost, fmt.Sprintf("[rank%d]", ranks/2))
	for name, crash := range map[string]string{
		"lost peers":      uncaught(ecc) + lost,
		"amid them":       lost[:half] + uncaught(ecc) + lost[half:],
		"like causes":     uncaught(ecc) + bystanders(ranks/8, "RuntimeError: CUDA error: unspecified launch failure\n"),
		"caught causes":   uncaught(ecc) + strings.ReplaceAll(bystanders(ranks/8, "RuntimeError: CUDA error: unspecified launch failure\n"), "<module>", "main"),
		"stopped workers": uncaught(ecc) + bystanders(ranks/8, "api.SignalException: Process 7 got signal: 15\n"),
		"only timeouts":   ecc + strings.Repeat(timeout+advice, ranks),
	} {
		storage := &slowStorage{delay: 5 * time.Millisecond}
		got := storage.find(t, Step{Files: []File{sharedFile(t, training+crash)}})
		if got.Error.GetName() != "ECC" || got.Error.NodeCount != 0 || !got.FollowsPeer || got.Unread != nil {
			t.Errorf("%s: %+v", name, got)
		}
		if most := len(crash)*21/10 + 4*blockBytes; storage.bytes > most {
			t.Errorf("%s: %d bytes were read for a crash of %d", name, storage.bytes, len(crash))
		}
	}
}

func TestALargeCrashBringsBackNoErrorThatWasSurvived(t *testing.T) {
	crash := bystanders(1024, reset)
	tolerated := strings.Repeat(uncaught(reset)+strings.Repeat("working\n", 100), 2000)
	for name, before := range map[string]string{
		"training":            uncaught(ecc) + steps,
		"much output":         ecc + strings.Repeat("working\n", blockBytes/8),
		"a logged error":      raisedIn("upload", http503) + strings.Repeat("working\n", 300+1024*linesPerRank),
		"training amid other": uncaught(ecc) + tolerated + steps + tolerated,
	} {
		if e := find(t, sharedFile(t, before+crash)).Error; e.GetKind() != kindPeer {
			t.Errorf("%s: %v", name, e)
		}
	}
	appended := sharedFile(t, uncaught(ecc)+crash+crash)
	appended.From = int64(len(uncaught(ecc) + crash))
	if e := find(t, appended).Error; e.GetKind() != kindPeer {
		t.Errorf("an earlier attempt: %v", e)
	}
}

func TestOnlyOneNodeReadsALargeCrashAndDoesNotTakeItForItsOwn(t *testing.T) {
	file := failedFile(t, uncaught(ecc)+bystanders(2048, reset))
	file.IsPresumed = true
	if got := find(t, file); got.Error.GetName() != "ECC" || got.Error.NodeCount != 0 {
		t.Errorf("the first node: %+v", got)
	}
	storage := new(slowStorage)
	got := storage.find(t, Step{Files: []File{file}, LeavesSharedFiles: true})
	if got.Error != nil || got.Unread != nil || storage.bytes > 2*maxNodeCrashBytes {
		t.Errorf("another node has read %d bytes: %+v", storage.bytes, got)
	}
}

func TestALogThatIsNotReadInTimeGivesNoCauseAndNoCulprit(t *testing.T) {
	file := failedFile(t, uncaught(ecc)+bystanders(2048, "ValueError: no gradient\n"))
	for delay, want := range map[time.Duration]error{time.Second: errTooSlow, time.Hour: errNoAnswer} {
		storage := &slowStorage{delay: delay}
		if got := storage.find(t, Step{Files: []File{file}}); got.Error != nil || !got.FollowsPeer || !errors.Is(got.Unread, want) {
			t.Errorf("with %v for a read: %+v", delay, got)
		}
		if got := storage.find(t, Step{Files: []File{file}, HasSucceeded: true}); got.Unread != nil {
			t.Errorf("a step that has succeeded: %+v", got)
		}
	}
}

// endlessFile repeats its text up to twice the largest crash.
type endlessFile struct {
	fs.FileInfo
	text string
}

func (f endlessFile) Stat() (fs.FileInfo, error) { return f, nil }
func (endlessFile) Size() int64                  { return 2 * maxCrashBytes }
func (endlessFile) ModTime() time.Time           { return time.Now() }
func (endlessFile) Close() error                 { return nil }

func (f endlessFile) ReadAt(data []byte, offset int64) (n int, _ error) {
	for n < len(data) {
		n += copy(data[n:], f.text[(int(offset)+n)%len(f.text):])
	}
	return n, nil
}

func TestACrashBeyondTheLimitGivesNoCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		finder := &Finder{open: func(string) (logFile, error) { return endlessFile{text: uncaught("KeyError: 1\n")}, nil }}
		got := finder.Find(t.Context(), Step{Files: []File{{Path: "log", HasFailed: true}}})
		if got.Error != nil || !errors.Is(got.Unread, errTooLarge) {
			t.Errorf("%+v", got)
		}
	})
}

func BenchmarkFindBeforeTheTracebacksOfAllRanks(b *testing.B) {
	text := uncaught(ecc) + bystanders(ranks, reset)
	file := sharedFile(b, text)
	b.SetBytes(int64(len(text)))
	for b.Loop() {
		find(b, file)
	}
}
