package check

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/history"
)

// searchLimit bounds the search for an order of one job's requests.
const searchLimit = time.Minute

// jobState is the sequential model of one job that never starts.
type jobState struct {
	exists bool
	history.JobView
	// These count requests that got no answer and may still take effect. The model spends one only when an answer needs it. Searching
	// for the place of each would take time exponential in their number.
	lateHolds, lateReleases, lateCancels int
}

var jobModel = porcupine.Model{
	Init: func() any { return jobState{} },
	Step: func(state, request, _ any) (bool, any) { return state.(jobState).apply(request.(history.Request)) },
}

// apply reports whether the request can have had its outcome in this state, and returns the next state.
func (s jobState) apply(request history.Request) (bool, jobState) {
	if request.Outcome == history.Unknown {
		switch request.Verb {
		case history.Hold:
			s.lateHolds++
			return true, s
		case history.Release:
			s.lateReleases++
			return true, s
		case history.Cancel:
			s.lateCancels++
			return true, s
		}
	}
	s = s.applyLateRequests(request)
	next, outcome := s, history.Done
	switch {
	case request.Verb == history.Submit:
		next.exists = true
	case !s.exists:
		outcome = history.JobUnknown
	case request.Verb == history.Read:
		return request.Outcome == history.Done && request.Seen == s.JobView, s
	case s.IsCancelled:
		outcome = history.JobEnded
	case request.Verb == history.Cancel:
		next.IsCancelled, next.IsHeld = true, false
	case request.Verb == history.Update:
		next.Comment = request.Comment
	default:
		next.IsHeld = request.Verb == history.Hold
	}
	return request.Outcome == outcome || request.Outcome == history.Unknown, next
}

// applyLateRequests lets an unanswered request take effect if the answer shows such a change.
func (s jobState) applyLateRequests(answered history.Request) jobState {
	showsCancellation := answered.Seen.IsCancelled || answered.Outcome == history.JobEnded
	switch {
	case s.IsCancelled:
	case showsCancellation && s.lateCancels > 0:
		s.IsCancelled, s.IsHeld = true, false
	case answered.Verb != history.Read:
	case answered.Seen.IsHeld && !s.IsHeld && s.lateHolds > 0:
		s.IsHeld = true
		s.lateHolds--
	case !answered.Seen.IsHeld && s.IsHeld && s.lateReleases > 0:
		s.IsHeld = false
		s.lateReleases--
	}
	return s
}

// findFirstSightings returns, for each comment, when the first read that saw it returned.
func findFirstSightings(requests []history.Request) map[string]time.Time {
	sightings := map[string]time.Time{}
	for _, request := range requests {
		first, isKnown := sightings[request.Seen.Comment]
		if !isKnown || request.Return.Before(first) {
			sightings[request.Seen.Comment] = request.Return
		}
	}
	return sightings
}

// checkLinearizable looks for an order of each job's requests that explains every answer. Repeats are left out of the model, so a
// repeat that takes effect makes a later read inexplicable.
func checkLinearizable(r history.Record) Result {
	result := Result{Property: Linearizable, Unit: "answered reads"}
	byName := map[string][]porcupine.Operation{}
	sightings := findFirstSightings(r.Requests)
	for _, request := range r.Requests {
		isUnknown := request.Outcome == history.Unknown
		if request.IsRepeat || (request.Verb == history.Read && isUnknown) {
			continue
		}
		operation := porcupine.Operation{Input: request, Call: request.Call.UnixNano(), Return: request.Return.UnixNano()}
		switch {
		case !isUnknown:
		case request.Verb == history.Submit:
			operation.Return = math.MaxInt64 // Taking effect after everything else is the same as never.
		case request.Verb == history.Update:
			sighting, wasSeen := sightings[request.Comment]
			if !wasSeen {
				continue // It explains no answer.
			}
			operation.Return = max(operation.Call, sighting.UnixNano())
		default:
			operation.Return = operation.Call // From now on the model counts it as late.
		}
		if request.Verb == history.Read {
			result.Checked++
		}
		byName[request.Name] = append(byName[request.Name], operation)
	}
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		switch verdict, info := porcupine.CheckOperationsVerbose(jobModel, byName[name], searchLimit); verdict {
		case porcupine.Illegal:
			result.addViolation("no order of the requests for %s explains %s", name, describeDeadEnd(byName[name], info))
		case porcupine.Unknown:
			result.addViolation("no order of the %d requests for %s was found within %v", len(byName[name]), name, searchLimit)
		}
	}
	return result
}

// describeDeadEnd names the request that returned first among those that the longest valid order leaves out.
func describeDeadEnd(operations []porcupine.Operation, info porcupine.LinearizationInfo) string {
	var longest []int
	for _, order := range info.PartialLinearizations()[0] {
		if len(order) > len(longest) {
			longest = order
		}
	}
	var first *porcupine.Operation
	for i := range operations {
		if !slices.Contains(longest, i) && (first == nil || operations[i].Return < first.Return) {
			first = &operations[i]
		}
	}
	request := first.Input.(history.Request)
	answer := string(request.Outcome)
	if request.Verb == history.Read && request.Outcome == history.Done {
		answer = fmt.Sprintf("%+v", request.Seen)
	}
	return fmt.Sprintf("client %d's %s of job %d from %s to %s, answered %s",
		request.Client, request.Verb, request.JobID, clock(request.Call), clock(request.Return), answer)
}
