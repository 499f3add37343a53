package joblog

import "slices"

// This file keeps an older log that a script prints from speaking for the training that follows it.

// dismissOlderLogs takes in a round's readings. If a training has gone on, nothing that the script had printed before its
// first steps has ended it.
func dismissOlderLogs(all []reading, files []*file) {
	for _, s := range all {
		hasAdvanced := s.HasStepped && !s.file.scanner.IsInDoubt()
		for _, f := range files {
			if hasAdvanced && f.isScripts() {
				f.scanner.DismissBurst()
			}
			// Another task's file has only its own errors.
			mayPrecede := f.scanner == s.file.scanner || f.isScripts() && f.found == nil
			switch {
			case mayPrecede && s.HasBegun:
				f.beforeTraining = f.offset
			case mayPrecede && hasAdvanced:
				f.errorsFrom = f.beforeTraining
			}
		}
	}
}

// dismissLogsUpTo is for a restart that has ended. A burst that gets no further than its checkpoint was not its training.
func dismissLogsUpTo(resumeStep uint64, files []*file) {
	for _, f := range files {
		if step := f.scanner.Good().Step; f.isScripts() && f.scanner.IsInDoubt() && 0 < step && step <= resumeStep {
			f.scanner.DismissBurst()
			f.scanner.TakeExtent()
		}
	}
}

// deferNaNOfBursts is for a script that has succeeded. The controllers judge its training's end after its last saves, whose
// finite weights show that a NaN was an older log's.
func deferNaNOfBursts(files []*file) {
	if isEndUntold := slices.ContainsFunc(files, func(f *file) bool { return f.failures > 0 || f.sharing.isOn() }); isEndUntold {
		return
	}
	for _, f := range files {
		if f.isScripts() {
			f.scanner.DeferNaN()
		}
	}
}

// reportFirstSteps tells with which steps the attempt's first training has begun.
func (r *reporter) reportFirstSteps(files []*file) {
	if r.first == nil {
		r.first = r.findFirstTraining(files)
	}
	if r.first == nil {
		return
	}
	steps, _ := r.listFirstSteps(r.first)
	for ; r.toldSteps < len(steps); r.toldSteps++ {
		r.cfg.Trained(steps[r.toldSteps])
	}
}

// findFirstTraining returns nil while no file has shown how a training has begun.
func (r *reporter) findFirstTraining(files []*file) (first *file) {
	most, awaitsTask := -1, false
	for _, f := range slices.Backward(files) { // An srun's own file wins a tie with the script's, which may have more.
		switch steps, isFinal := r.listFirstSteps(f); {
		case !f.scanner.HasTrained():
		case !isFinal:
			awaitsTask = awaitsTask || !f.isScripts()
		case len(steps) > most:
			first, most = f, len(steps)
		}
	}
	if awaitsTask && most == 0 {
		return nil
	}
	return first
}

// listFirstSteps withholds those that may be an older log's, if they would be compared with a checkpoint.
func (r *reporter) listFirstSteps(f *file) (steps []uint64, isFinal bool) {
	mayBeOlder, isFinal := f.scanner.MayBeginWithOlderLog()
	wasShortTask := !isFinal && f.isOver()
	if !r.cfg.IsRestart || !mayBeOlder || wasShortTask {
		return f.scanner.FirstSteps(), true
	}
	return nil, isFinal
}

// endTraining takes in that a step has ended. If it has trained, the script's next lines do not continue that training.
func (r *reporter) endTraining(files []*file, step uint32) {
	if !slices.Contains(r.trainingSteps, step) {
		return
	}
	for _, f := range files {
		if f.isScripts() {
			f.scanner.EndPassage()
		}
	}
}
