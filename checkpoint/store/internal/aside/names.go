package aside

import (
	"path/filepath"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/proto/lazyregexp"
)

// This file tells from their names which save may take the place of which other.

var (
	// stateName is the name of a file that a training loop overwrites and resumes from, such as snapshot.pt.
	stateName = lazyregexp.New(`(?i)(^|[^a-z])(ckpt|checkpoint|snapshot|state)([^a-z].*)?\.pth?(\.tar)?$`)
	// plainWord is a word in a file's name that does not say which model or part it holds.
	plainWord = lazyregexp.New(`^(last|latest|newest|current|resume|ckpt|checkpoint|snapshot|state|step|iter|epoch|v|pt|pth|tar)$`)
	// spareWord is a word that programs add to the name of a further copy of the training state.
	spareWord = lazyregexp.New(`^(best|backup|bak|prev|previous|old|model|val|loss|acc)$`)
	// versionSuffix is what Lightning appends to a name that is taken.
	versionSuffix = lazyregexp.New(`-v\d+`)
	letters       = lazyregexp.New(`[a-z]+`)
)

// meansNewest reports whether a program would look for its newest save under this save's name.
func (s *save) meansNewest() bool {
	name := filepath.Base(s.Path)
	hasStep := filepath.Base(s.series) != name
	return !hasStep && (pointerName.MatchString(name) || stateName.MatchString(name))
}

// canStandInFor reports whether a save holds the same part of the same model as a lost one of its format.
func (s *save) canStandInFor(lost *save) bool {
	if lost.Format == lightning {
		return true
	}
	words, wanted := tellingWords(s.Path), tellingWords(lost.Path)
	// A best model often has only the weights, from which the program could not resume.
	if isWholeState := s.Verdict == complete && !s.WeightsOnly; isWholeState {
		words = slices.DeleteFunc(words, func(word string) bool {
			return spareWord.MatchString(word) && !slices.Contains(wanted, word)
		})
	}
	// A further number may be a step that was not recognised as one.
	numbers, wantedNumbers := s.tellingNumbers(), lost.tellingNumbers()
	numbers = numbers[:min(len(numbers), len(wantedNumbers))]
	return slices.Equal(words, wanted) && slices.Equal(numbers, wantedNumbers)
}

// tellingWords returns the words of a name that tell models, trainings and parts apart.
func tellingWords(path string) []string {
	return slices.DeleteFunc(letters.FindAllString(strings.ToLower(filepath.Base(path)), -1), plainWord.MatchString)
}

// tellingNumbers returns the numbers in a save's name other than its step. They tell ranks, folds and seeds apart.
func (s *save) tellingNumbers() []string {
	return digits.FindAllString(versionSuffix.ReplaceAllString(filepath.Base(s.series), ""), -1)
}
