// Package vocabulary lists the private terms of older Muster sources that must not appear in help, messages or logs, each with
// the standard term to write instead (see docs/glossary.md). Only tests import it.
package vocabulary
