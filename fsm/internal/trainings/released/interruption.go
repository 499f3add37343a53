package released

import (
	"slices"
	"time"

	"github.com/muster-hpc/muster/fsm/internal/scripts"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file tells a training that has obeyed a notice or a signal from one that has finished or stopped early. Both exit
// with 0.

// Cue is what may have told a training to save and exit.
type Cue int

const (
	// NoCue means that the training has ended by itself.
	NoCue Cue = iota
	// ByNotice is the notice file, before the grace period.
	ByNotice
	// ByLimitSignal is the job's --signal before its time limit.
	ByLimitSignal
	// ByUserSignal is a signal of scancel.
	ByUserSignal
)

const (
	// answerNs is how long a program may take to obey a cue that has no end: a signal of scancel, or a withdrawn notice.
	answerNs = int64(30 * time.Minute)
	// nearEndNs is how long before a notice's end a program may leave that has trained on at first.
	nearEndNs = int64(time.Hour)
	// savesToGoOn is more than a program makes that obeys: a save that was under way, and its last one.
	savesToGoOn = 3
)

// FindObeyedCue is for an attempt whose script has exited with 0.
func FindObeyedCue(v *state.View, a *apiv1.Attempt) Cue {
	switch earlier := findInterrupted(v, a, stepsOf(v, a)); {
	case earlier != nil:
		return earlier.cue
	case scripts.IsWhole(a.TrainingEnd):
		return NoCue
	case hasObeyedNotice(v, a):
		return ByNotice
	case hasObeyedLimitSignal(v, a):
		return ByLimitSignal
	case slices.ContainsFunc(a.Signals, func(s *apiv1.SignalOrder) bool { return hasObeyedUserSignal(v, a, s) }):
		return ByUserSignal
	}
	return NoCue
}

// listCues returns what an attempt has been given that a training may have obeyed.
func listCues(v *state.View, a *apiv1.Attempt) (cues []givenCue) {
	if a.Notice != nil && a.NoticeSight != apiv1.NoticeSight_NOTICE_SIGHT_UNSEEN {
		cues = append(cues, givenCue{ByNotice, records.Nanos(a.Notice.Time), a.NoticeSight == apiv1.NoticeSight_NOTICE_SIGHT_SEEN})
	}
	if sent, isSent := scripts.FindLimitSignal(v, a); isSent {
		cues = append(cues, givenCue{cue: ByLimitSignal, at: sent})
	}
	for _, s := range a.Signals {
		if scripts.CanBeObeyed(s) {
			cues = append(cues, givenCue{cue: ByUserSignal, at: records.Nanos(s.Time)})
		}
	}
	return cues
}

func hasObeyedNotice(v *state.View, a *apiv1.Attempt) bool {
	n, now := a.Notice, records.Nanos(v.Now())
	if n == nil || n.WithdrawTime != nil && now > records.Nanos(n.WithdrawTime)+answerNs {
		return false
	}
	given := records.Nanos(n.Time)
	left := given + int64(n.LeadS)*1e9 - now
	isNearEnd := n.WithdrawTime == nil && left <= max(nearEndNs, now-given)
	if hasGoneOn(v, a, given) && !isNearEnd {
		return false
	}
	switch a.NoticeSight {
	case apiv1.NoticeSight_NOTICE_SIGHT_SEEN:
		return true
	case apiv1.NoticeSight_NOTICE_SIGHT_UNSEEN:
		return false
	}
	hasSaved := len(listSavesSince(v, a, given)) > 0
	return wasTrainingAt(v, a, given) && (scripts.IsShort(a.TrainingEnd) || hasSaved && !scripts.SeemsWhole(a.TrainingEnd))
}

func hasObeyedLimitSignal(v *state.View, a *apiv1.Attempt) bool {
	sent, isSent := scripts.FindLimitSignal(v, a)
	return isSent && wasTrainingAt(v, a, sent)
}

func hasObeyedUserSignal(v *state.View, a *apiv1.Attempt, s *apiv1.SignalOrder) bool {
	sent := records.Nanos(s.Time)
	if !scripts.CanBeObeyed(s) || records.Nanos(v.Now()) > sent+answerNs {
		return false
	}
	if s.Step != nil && *s.Step != state.BatchStep {
		if last := findLastTraining(a, stepsOf(v, a)); last == nil || last.Id != *s.Step {
			return false
		}
	}
	// A script may signal its own job in order to end its servers.
	seemsToObey := scripts.IsShort(a.TrainingEnd) || len(listSavesSince(v, a, sent)) > 0
	return seemsToObey && wasTrainingAt(v, a, sent) && !hasGoneOn(v, a, sent)
}

// wasTrainingAt reports whether an attempt has trained, and its last training may not have been over at some time.
func wasTrainingAt(v *state.View, a *apiv1.Attempt, at int64) bool {
	if last := findLastTraining(a, stepsOf(v, a)); last != nil {
		return last.until >= at
	}
	hasReported := a.Progress != nil && records.Nanos(a.Progress.LastTime)+reportLagNs >= at
	return hasReported || len(listSavesSince(v, a, at)) > 0
}

// hasGoneOn reports whether an attempt has trained for longer after some time than it needs in order to save and exit.
func hasGoneOn(v *state.View, a *apiv1.Attempt, since int64) bool {
	steps := map[uint64]bool{}
	for _, c := range listSavesSince(v, a, since+1e9) {
		if c.Step > 0 {
			steps[c.Step] = true
		}
	}
	return len(steps) >= savesToGoOn
}
