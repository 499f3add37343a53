package daemonlog

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os"
)

const (
	levelVariable  = "MUSTER_LOG_LEVEL"
	formatVariable = "MUSTER_LOG_FORMAT"
)

// Options say what is logged, and how. The zero value is text at level info.
type Options struct {
	level  slog.Level
	format format
}

// AddFlags defines --log-level and --log-format, with defaults from the environment.
func (o *Options) AddFlags(flags *flag.FlagSet) error {
	if word := os.Getenv(levelVariable); word != "" {
		if err := o.level.UnmarshalText([]byte(word)); err != nil {
			return fmt.Errorf("%s=%s: %w; use debug, info, warn or error", levelVariable, word, err)
		}
	}
	o.format = formatText
	if word := os.Getenv(formatVariable); word != "" {
		if err := o.format.UnmarshalText([]byte(word)); err != nil {
			return fmt.Errorf("%s=%s: %w", formatVariable, word, err)
		}
	}
	flags.TextVar(&o.level, "log-level", o.level, "log `level`: debug, info, warn or error (also read from $"+levelVariable+")")
	flags.TextVar(&o.format, "log-format", o.format, "log `format`: text or json (also read from $"+formatVariable+")")
	return nil
}

// NewLogger returns a logger that writes one line per record.
func (o *Options) NewLogger(w io.Writer) *slog.Logger {
	options := &slog.HandlerOptions{Level: o.level}
	if o.format == formatJSON {
		options.ReplaceAttr = spellOut
		return slog.New(slog.NewJSONHandler(w, options))
	}
	return slog.New(slog.NewTextHandler(w, options))
}

// spellOut shows durations and enums as the text format does. The JSON handler would write bare numbers.
func spellOut(_ []string, attribute slog.Attr) slog.Attr {
	kind := attribute.Value.Kind()
	if kind != slog.KindAny && kind != slog.KindDuration {
		return attribute
	}
	if _, hasText := attribute.Value.Any().(fmt.Stringer); hasText {
		return slog.String(attribute.Key, attribute.Value.String())
	}
	return attribute
}

type format string

const (
	formatText format = "text"
	formatJSON format = "json"
)

func (f format) MarshalText() ([]byte, error) { return []byte(f), nil }

func (f *format) UnmarshalText(text []byte) error {
	if word := format(text); word != formatText && word != formatJSON {
		return errors.New("use text or json")
	}
	*f = format(text)
	return nil
}
