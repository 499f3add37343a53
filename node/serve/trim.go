package serve

import (
	"os"

	"github.com/muster-hpc/muster/node/run"
)

// spoolKeep is how much of a step's delivered output stays on a node for sattach and `muster logs`, shared evenly among its streams; a row
// of docs/limits.md. Weeks of logs must not fill the disk.
const spoolKeep = 16 << 20

// marks are the offsets that a stream had reached each time run.SpoolBehind more bytes of the step were sent, newest first.
type marks [4]int64

// marksAt are the marks of a stream of which the client has everything before an offset.
func marksAt(offset int64) marks { return marks{offset, offset, offset, offset} }

func (m *marks) add(offset int64) { *m = marks{offset, m[0], m[1], m[2]} }

// arrived is an offset up to which the client has the stream: a connection that breaks loses less than run.SpoolBehind.
func (m *marks) arrived() int64 { return m[1] }

// arrivedLongAgo is the same with three times the margin, which a disk with free space can afford.
func (m *marks) arrivedLongAgo() int64 { return m[3] }

// countSent counts bytes that were sent, and trims the spool from time to time.
func (r *reader) countSent(n int) {
	r.unmarked += n
	if r.unmarked < run.SpoolBehind {
		return
	}
	r.unmarked = 0
	for _, src := range r.sources {
		src.marks.add(src.offset)
	}
	r.trim()
}

// trim frees the disk space of output that the step's launcher has received. The end of each stream stays, unless the disk is nearly full.
func (r *reader) trim() {
	if !r.req.GetLauncher() {
		return // What another reader has seen, srun may still need.
	}
	var spooled []*source
	for _, src := range r.sources {
		if src.stream.Spool && src.marks.arrived() > 0 {
			spooled = append(spooled, src)
		}
	}
	if len(spooled) == 0 {
		return
	}
	nearlyFull := run.NearlyFull(spooled[0].stream.Path)
	share := int64(spoolKeep / len(r.sources))
	for _, src := range spooled {
		if nearlyFull {
			r.s.launchers.forget(src.stream.Path, src.marks.arrived())
			continue
		}
		until := min(src.marks.arrivedLongAgo(), src.position()-share)
		if until > src.trimmed+share/4 { // not a system call for every line
			r.s.launchers.forget(src.stream.Path, until)
			src.trimmed = until
		}
	}
}

// position is how far a stream was read. A launcher skips a stream that its user does not want by asking for an offset beyond any end.
func (src *source) position() int64 {
	if src.offset < beyondEnd {
		return src.offset
	}
	info, err := os.Stat(src.stream.Path)
	if err != nil {
		return 0
	}
	return info.Size()
}
