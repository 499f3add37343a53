package recovery

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/proto/policy"
)

// patternNames are those of HangDetection.progress_pattern.
var patternNames = []string{"megatron", "torchtitan", "hf", "olmo", "auto", "none"}

func (r *reader) progressPattern(text string) error {
	if name := strings.ToLower(text); slices.Contains(patternNames, name) {
		r.hang().ProgressPattern = name
		return nil
	}
	expression, err := compilePattern(text)
	if err != nil {
		return err
	}
	if isWord := strings.Trim(strings.ToLower(text), "abcdefghijklmnopqrstuvwxyz-_") == ""; isWord { // It is probably a misspelt name.
		return fmt.Errorf(`use one of %s, or an expression such as 'step (?P<step>\d+) loss (?P<loss>\S+)'`, strings.Join(patternNames, ", "))
	}
	isUnknown := func(group string) bool { return !slices.Contains([]string{"", "step", "total", "loss"}, group) }
	if slices.ContainsFunc(expression.SubexpNames(), isUnknown) {
		return errors.New("only the groups step, total and loss are read: rename or remove the others")
	}
	if expression.SubexpIndex("total") >= 0 && expression.SubexpIndex("step") < 0 {
		return errors.New("the group total needs a step to compare it with: add (?P<step>...)")
	}
	if expression.NumSubexp() > 0 && expression.SubexpIndex("step") < 0 && expression.SubexpIndex("loss") < 0 {
		return errors.New("its groups have no names: write (?P<step>...) and (?P<loss>...), or (?:...) for one that is not read")
	}
	r.hang().ProgressPattern = text
	return nil
}

func (r *reader) failurePattern(text string) error {
	_, err := compilePattern(text)
	r.hang().FailurePattern = text
	return err
}

func compilePattern(text string) (*regexp.Regexp, error) {
	if err := policy.CheckPatternCost(text); err != nil { // A controller gets here too, with the text of an API request.
		return nil, err
	}
	expression, err := regexp.Compile(text)
	switch {
	case err != nil:
		return nil, fmt.Errorf("%w; use RE2's syntax, which has neither lookaround nor backreferences", err)
	case expression.MatchString(""):
		return nil, errors.New("it matches every line: name something that only the wanted lines have")
	}
	return expression, nil
}
