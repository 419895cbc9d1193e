package main

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"strings"
)

const (
	imageUser       = 65532 // user and group ID; must match deploy/kubernetes
	imageHome       = "var/lib/muster/"
	imageTemp       = "tmp/"
	mediaTypePrefix = "application/vnd.oci.image."
)

// image builds a multi-architecture container image in the OCI image layout.
type image struct {
	release            // the commit being packaged; provides version, time and tar
	layout    files    // the layout's files, by path
	manifests []object // descriptor of each architecture's manifest
}

// object is a JSON object.
type object = map[string]any

// add adds the image for one architecture. contents holds that architecture's built files, by path.
// The image's single layer holds the muster binary, the licences, and empty home and temporary
// directories.
func (i *image) add(contents files, arch string) {
	layer := i.tar(files{"usr/" + binaryPath: contents[binaryPath], "usr/" + copyrightPath: contents[copyrightPath], imageHome: nil, imageTemp: nil}.withDirs())
	config := object{
		"created": i.time.UTC(), "os": "linux", "architecture": arch,
		"rootfs": object{"type": "layers", "diff_ids": []string{digest(layer)}},
		"config": object{
			"Entrypoint": []string{"/usr/" + binaryPath}, "Env": []string{"PATH=/usr/bin"},
			"User": fmt.Sprintf("%d:%[1]d", imageUser), "WorkingDir": "/" + imageHome,
			"Labels": object{"org.opencontainers.image.version": i.version, "org.opencontainers.image.licenses": "Apache-2.0"},
		},
	}
	manifest := i.addBlob("manifest.v1+json", mustMarshal(object{
		"schemaVersion": 2, "mediaType": mediaTypePrefix + "manifest.v1+json",
		"config": i.addBlob("config.v1+json", mustMarshal(config)), "layers": []object{i.addBlob("layer.v1.tar+gzip", gzipped(layer))},
	}))
	manifest["platform"] = object{"os": "linux", "architecture": arch}
	i.manifests = append(i.manifests, manifest)
}

// finish writes an index of all architectures, tags it with the version, and returns the layout.
func (i *image) finish() files {
	index := func(manifests ...object) []byte {
		return mustMarshal(object{"schemaVersion": 2, "mediaType": mediaTypePrefix + "index.v1+json", "manifests": manifests})
	}
	all := i.addBlob("index.v1+json", index(i.manifests...))
	// registry tags cannot contain +
	all["annotations"] = object{"org.opencontainers.image.ref.name": strings.ReplaceAll(i.version, "+", "_")}
	i.layout.add(files{"index.json": index(all), "oci-layout": mustMarshal(object{"imageLayoutVersion": "1.0.0"})})
	return i.layout
}

// addBlob stores content in the layout and returns its descriptor. kind is the suffix of its media
// type.
func (i *image) addBlob(kind string, content []byte) object {
	sum := digest(content)
	i.layout["blobs/"+strings.Replace(sum, ":", "/", 1)] = content
	return object{"mediaType": mediaTypePrefix + kind, "digest": sum, "size": len(content)}
}

func digest(content []byte) string { return fmt.Sprintf("sha256:%x", sha256.Sum256(content)) }

func mustMarshal(o object) []byte {
	text, err := json.Marshal(o)
	must(err)
	return text
}
