package main

import (
	"bytes"
	"crypto/md5"
	"fmt"
	"maps"
	"regexp"
	"strings"
	"time"
)

// defaultMaintainer is a placeholder for the packager's address.
const defaultMaintainer = "Muster maintainers <maintainers@muster.invalid>"

// controlTemplate is the control file of the Debian package. Its arguments are the version, the
// architecture, the maintainer and the installed size in KiB.
const controlTemplate = `Package: muster
Version: %s
Architecture: %s
Maintainer: %s
Installed-Size: %d
Section: admin
Priority: optional
Description: control plane for a fleet of machines, on NATS
 Contains the control plane, the daemons for managed hosts, and the CLI.
 No service is enabled or restarted: see /usr/share/doc/muster/docs/deploy.md.
`

// reloadScript makes systemd reload its unit files. It restarts no service, because operators must
// restart replicas one at a time to keep Muster available.
const reloadScript = `#!/bin/sh
set -e
if [ -z "${DPKG_ROOT:-}" ] && [ -d /run/systemd/system ]; then
	systemctl daemon-reload || true
fi
`

// addUserScript creates the system users that the units run as.
const addUserScript = `if [ -z "${DPKG_ROOT:-}" ] && command -v systemd-sysusers >/dev/null; then
	systemd-sysusers muster.conf || true
fi
`

// changelogTemplate is the changelog in Debian's format. Its arguments are the version, the maintainer
// and the date.
const changelogTemplate = `muster (%s) unstable; urgency=medium

  * See /usr/share/doc/muster/CHANGELOG.md.

 -- %s  %s
`

const lintianOverrides = `# Muster is a Go program without cgo, so that one binary runs on every distribution.
muster: statically-linked-binary
`

// apacheTerms matches the text of the Apache License, to which a Debian package must refer instead of
// including it.
var apacheTerms = regexp.MustCompile(`(?s)Apache License\s+Version 2\.0, January 2004.*?any such warranty or additional liability\.(\s+END OF TERMS AND CONDITIONS)?`)

const apacheReference = "Apache License 2.0: see /usr/share/common-licenses/Apache-2.0."

// deb returns a Debian package, in the format described in deb(5). contents maps paths relative to
// /usr to the files to install there. deb adapts the systemd units and the zsh completion to
// Debian's paths, and adds what Debian's policy requires.
func (r release) deb(contents files, arch, maintainer string) []byte {
	contents = maps.Clone(contents)
	contents[copyrightPath] = apacheTerms.ReplaceAll(contents[copyrightPath], []byte(apacheReference))
	contents[docDir+"changelog.gz"] = gzippedDoc(fmt.Appendf(nil, changelogTemplate, r.debianVersion(), maintainer, r.time.UTC().Format(time.RFC1123Z)))
	contents["share/lintian/overrides/muster"] = []byte(lintianOverrides)
	data, size := files{}, 0
	var sums []byte
	for _, name := range contents.names() {
		content := contents[name]
		if strings.HasPrefix(name, unitDir) {
			content = bytes.ReplaceAll(content, []byte("/usr/local/"+binaryPath), []byte("/usr/"+binaryPath))
		} else if name == zshCompletionPath {
			name = "share/zsh/vendor-completions/_muster"
		}
		data["./usr/"+name], size = content, size+(len(content)+1023)/1024
		sums = fmt.Appendf(sums, "%x  usr/%s\n", md5.Sum(content), name)
	}
	metadata := files{
		"control": fmt.Appendf(nil, controlTemplate, r.debianVersion(), arch, maintainer, size), "md5sums": sums,
		"postinst": []byte(reloadScript + addUserScript), "postrm": []byte(reloadScript),
	}
	ar := []byte("!<arch>\n")
	// appendMember appends a file to the ar archive: a fixed-width header, then the content, padded
	// to an even length.
	appendMember := func(name string, content []byte) {
		ar = fmt.Appendf(ar, "%-16s%-12d0     0     100644  %-10d`\n%s%s", name, r.time.Unix(), len(content), content, "\n"[:len(content)%2])
	}
	appendMember("debian-binary", []byte("2.0\n"))
	appendMember("control.tar.gz", gzipped(r.tar(metadata.withPrefix("./").withDirs())))
	appendMember("data.tar.gz", gzipped(r.tar(data.withDirs())))
	return ar
}
