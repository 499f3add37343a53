package silence

import (
	"fmt"
	"strings"
	"time"
)

// These messages name no training step, because they go into the job's output, where a pattern would take one for progress.

// UnrecognisedMessage is announced for a job that has never shown a sign.
const UnrecognisedMessage = "no progress recognised, so Muster cannot tell whether the job is stuck; if it is a " +
	"training, give --checkpoint-dir or --progress-pattern, or call muster heartbeat"

func (m *Machine) describeSilence() string {
	w := m.Watch
	text := "no sign of progress for " + formatSeconds(m.silentS())
	if !m.hasSigns() {
		text += " after a restart; earlier starts took up to " + formatSeconds(int64(w.Memory.StartupS))
	}
	switch detail := w.Work.GetMessage(); {
	case w.Work.GetVerdict() == still:
		return text + "; no node has shown any work for " + formatSeconds(m.stillS())
	case w.Work.GetVerdict() == working:
		return text + strings.TrimSuffix("; it still works ("+detail+")", " ()")
	case detail != "":
		return text + "; it is not known whether it works (" + detail + ")"
	}
	return text
}

func (m *Machine) describeLimits(l limits) string {
	switch {
	case !m.rules.Decides || m.rules.OnlyWarns:
		return ""
	case m.Watch.WatchedSince == nil:
		return "; it is not ended meanwhile"
	case m.rules.SkipsStill:
		return "; the limit is " + formatSeconds(l.workingS)
	case m.rules.SkipsBusy:
		return "; the limit is " + formatSeconds(max(l.stillS, l.standstillS)) + " without work"
	}
	return fmt.Sprintf("; the limit is %s without work, and %s with it",
		formatSeconds(min(max(l.stillS, l.standstillS), l.workingS)), formatSeconds(l.workingS))
}

func (m *Machine) describeIdling() string {
	return "its training has exited, and no node has shown any work for " + formatSeconds(m.stillS()) +
		"; Muster does not end it"
}

// describeNow dates a warning, which is shown until the next inspection.
func (m *Machine) describeNow() string { return stamp(m.now).AsTime().Format(" (as of 15:04 UTC)") }

func formatSeconds(s int64) string { return (time.Duration(max(s, 0)) * time.Second).String() }
