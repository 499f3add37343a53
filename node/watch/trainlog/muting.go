package trainlog

// healLines is how many sound losses in a row show that a training has got over a divergence.
const healLines = 10

// muting keeps a Scanner from showing a divergence that has been reported already, from its own lines or from a copy.
type muting struct {
	isOn bool
	// at is where the training has diverged. Sound losses before it may be a late copy, so they prove nothing.
	at         position
	soundLines int
	// hasShown is set once the Scanner's own lines have shown the divergence. Until then all of its training may follow.
	hasShown bool
}

func (m *muting) take(e entry, found symptom) {
	switch {
	case found != noSymptom:
		m.soundLines, m.hasShown = 0, true
	case e.isAfter(m.at) || m.at == position{}:
		m.soundLines++
	}
	m.isOn = m.isOn && m.soundLines < healLines
}

// Mute says that a divergence has been reported. No other is shown until the training has healed, or the next begins.
func (s *Scanner) Mute(reported Failure) {
	s.muting, s.unproven = muting{isOn: true, at: reported.at, hasShown: s.divergence.symptom != noSymptom}, nil
}

// IsMuted reports whether Mute is in effect.
func (s *Scanner) IsMuted() bool { return s.muting.isOn }

// noteRestart takes in that a counter has begun anew.
func (s *Scanner) noteRestart() {
	if awaitsCopy := s.muting.isOn && !s.muting.hasShown; !awaitsCopy {
		s.NoteNextTraining()
	}
}

// NoteNextTraining says that the following lines may be another training's, which a reported divergence does not concern.
func (s *Scanner) NoteNextTraining() {
	if s.muting.isOn {
		s.muting, s.divergence = muting{}, divergence{}
	}
	if s.summary.Failure != nil {
		s.summary.Failure.IsOver = true
	}
}
