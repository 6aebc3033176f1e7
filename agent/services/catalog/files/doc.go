// Package files reads descriptions of services from a directory, /etc/relevo/services.d.
//
// In come the files, which it watches and never writes, and the results of their checks. Out go
// entries and problems for the catalog, through [Source].Set. A mistake in a file affects only
// the service that has it, and is reported with file, line and column.
//
//	yaml.go     *.yaml: our own format, which avahi-ps also writes
//	xml.go      *.service: the format of avahi-daemon
//	names.go    which files are meant, and in which form
//	values.go   texts, numbers and times as people write them
//	slips.go    why a file is no YAML
//	folder.go   watches the directory
//	source.go   turns files and the results of checks into entries
package files
