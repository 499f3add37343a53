package slurmimport

import "strings"

func (im *importer) convertMPIDefault() {
	f := im.takeSetting("MpiDefault", "mpi_default")
	switch kind := strings.TrimPrefix(strings.ToLower(f.text()), "mpi/"); {
	case kind == "" || kind == "none" || kind == "pmi2":
		im.cluster.Settings.MpiDefault = kind
	case kind == "pmix" || strings.HasPrefix(kind, "pmix_v"):
		im.cluster.Settings.MpiDefault = "pmix"
	default:
		im.note(NotCarried, f, "the MPI types are pmix, pmi2 and none; pmix applies")
	}
}
