package main

import (
	"bytes"
	"crypto/md5"
	"fmt"
	"strings"
)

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
 Contains the control plane services, the daemons for managed hosts, and the CLI.
 No service is enabled or restarted: see /usr/share/doc/muster/docs/deploy.md.
`

// reloadScript makes systemd reload its unit files. It restarts no service, because operators must
// restart Muster's control plane processes one at a time to keep it available.
const reloadScript = `#!/bin/sh
if [ -z "${DPKG_ROOT:-}" ] && [ -d /run/systemd/system ]; then
	systemctl daemon-reload || true
fi
`

// addUserScript creates the system users that the units run as.
const addUserScript = `if [ -z "${DPKG_ROOT:-}" ] && command -v systemd-sysusers >/dev/null; then
	systemd-sysusers muster.conf || true
fi
`

// deb returns a Debian package, in the format described in deb(5). contents maps paths relative to
// /usr to the files to install there. deb adapts the systemd units and the zsh completion to
// Debian's paths.
func (r release) deb(contents files, arch, maintainer string) []byte {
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
