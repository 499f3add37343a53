package trainlog

import "strings"

// bar is one drawing of a progress bar of tqdm, such as "loading:  50%|##  | 4/8 [00:01<00:01]". With
// ncols=0 it is only a meter: " 50% 4/8 [00:01<00:01]".
type bar struct {
	count, total uint64
	// mayBeTraining is set unless its description names something else.
	mayBeTraining bool
}

var trainingBarWords = setOf("train training step steps")

// findBar returns the first bar of a line, and the index after it; 0 if there is none.
func findBar(line string) (b bar, end int) {
	before, rest := cutAtCount(line)
	f, length := readNumber(rest)
	if length == 0 {
		return bar{}, 0
	}
	// A launcher's prefix, such as "3: " or "[rank0]:", does not end with a letter.
	description := strings.TrimRight(before, "0123456789: ")
	isDescribed := isLetter(at(description, len(description)-1))
	lastWord := description[strings.LastIndexAny(description, " :")+1:]
	b = bar{uint64(f.value), f.total, f.total > 0 && (!isDescribed || trainingBarWords[lastWord])}
	_, after, _ := strings.Cut(rest, "]")
	return b, len(line) - len(after)
}

// cutAtCount returns a line up to the percent sign of its first bar, and from that bar's count on.
func cutAtCount(line string) (before, rest string) {
	before, rest, hasBar := strings.Cut(line, "%|")
	if hasBar {
		_, rest, _ = strings.Cut(rest, "| ")
		return before, rest
	}
	before, rest, _ = strings.Cut(line, "% ")
	if f, length := readNumber(rest); f.total == 0 || !strings.HasPrefix(rest[length:], " [") {
		return before, ""
	}
	return before, rest
}

// bars finds the training's bar among those without a loss: it is the one that is under way when losses are printed.
// Bars are told apart by their totals.
type bars struct {
	training, candidate bar
	// isRedrawn is set if the training's bar was drawn since the last loss.
	isRedrawn bool
}

// take reports whether a bar is the training's, and whether that has advanced.
func (s *bars) take(b bar) (isTraining, hasAdvanced bool) {
	switch {
	case !b.mayBeTraining:
	case b.total == s.training.total && b.count >= s.training.count:
		hasAdvanced = b.count > s.training.count
		s.training, s.isRedrawn = b, true
		if hasAdvanced {
			s.candidate = bar{}
		}
		return true, hasAdvanced
	case b.count < b.total:
		s.candidate = b
	case b.total == s.candidate.total:
		s.candidate = bar{}
	}
	return false, false
}

// chooseForLoss returns the bar that a loss belongs to; its count is 0 if that is not known.
func (s *bars) chooseForLoss() bar {
	isUnderWay := s.isRedrawn && s.training.count < s.training.total
	if !isUnderWay && s.candidate.total > 0 {
		s.training, s.candidate = s.candidate, bar{}
	}
	s.isRedrawn = false
	return s.training
}
