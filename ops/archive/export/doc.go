// Package export is the format in which history travels: between controllers, in backups, and from a restore to the restored
// controller. It links no SQLite, so command-line programs can use it.
//
// An export is a sequence of length-delimited logv1.ArchiveItem messages. Its last item says how complete the exported store was.
//
// It is not meant for other programs.
package export
