# formats.sh: makes archives, packages and images of a folder, in $out; to be sourced by tools/release.sh.
# shellcheck shell=bash disable=SC2034,SC2154 # the files of this folder share their variables

gcc_license='GPL-3.0-or-later WITH GCC-exception-3.1' # of libstdc++ and libgcc

# add_licenses FOLDER FILE…: debian/copyright, which names all that is linked in, and the libraries' own files
add_licenses() {
	install -D -m 644 "$TOP/debian/copyright" "$1/NOTICE"
	install -m 644 -t "$1" "${@:2}"
}

# make_tar FOLDER: without an entry for the folder itself, which would change the owner and mode of where it is unpacked
make_tar() { (cd "$1" && tar -c --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" -- *); }

# make_archive FOLDER FILE
make_archive() { make_tar "$1" | gzip -9n >"$2"; }

# make_deb ROOT NAME DEPENDS INTENDED: it has the name, version, recommendations and description of the package of "make deb", so either replaces
# the other. INTENDED is what lintian would object to.
make_deb() {
	local major=${2//[!0-9]/}
	cat "$1/usr/share/doc/$2"/licenses/{NOTICE,*.copyright} >"$1/usr/share/doc/$2/copyright" # slim images keep only this file
	gzip -9n <"$TOP/CHANGELOG.md" >"$1/usr/share/doc/$2/changelog.gz"
	gzip -9n <"$TOP/debian/changelog" >"$1/usr/share/doc/$2/changelog.Debian.gz"
	say "$2: $4" | install -D -m 644 /dev/stdin "$1/usr/share/lintian/overrides/$2"
	mkdir -p "$1/DEBIAN"
	(cd "$1" && find usr -type f | sort | xargs md5sum) >"$1/DEBIAN/md5sums"
	{
		printf '%s\n' "Package: $2" "Source: queen" "Version: $version-$revision" "Architecture: amd64" "Depends: $3" \
			"Installed-Size: $(du -sk --apparent-size "$1/usr" | cut -f 1)"
		grep -E '^(Section|Priority|Maintainer):' "$TOP/debian/control.in"
		sed "s/PGVERSION/$major/g" "$TOP/debian/control.in" | sed -n "/^Package: $2\$/,/^\$/p" | sed -nE '/^(Recommends|Description):/,$p'
	} >"$1/DEBIAN/control"
	dpkg-deb --root-owner-group -Zxz --build "$1" "$out"
}

# make_rpm ROOT NAME SUMMARY FIELD…: rpmbuild adds the libraries that the files need
make_rpm() {
	cat >"$work/package.spec" <<-END
		Name: $2
		Version: $version
		Release: $revision
		Summary: $3
		$(printf '%s\n' "${@:4}")
		%description
		$3
		%install
		cp -a '$1/.' %{buildroot}
		%files
		/usr/share/doc/$2
		$(cd "$1" && find . -type f ! -path './usr/share/doc/*' -printf '/%P\n' | sort)
	END
	rpmbuild -bb --quiet --target x86_64-linux -D "_topdir $work/rpm" -D "_dbpath $work/rpm/db" -D "_rpmdir $out" \
		-D '_rpmfilename %%{NAME}-%%{VERSION}-%%{RELEASE}.%%{ARCH}.rpm' -D '__os_install_post %{nil}' -D '_build_id_links none' \
		-D '_buildhost localhost' -D 'use_source_date_epoch_as_buildtime 1' -D 'clamp_mtime_to_source_date_epoch 1' "$work/package.spec"
}

# make_image ARCHIVE TAG FILE: an OCI image whose only layer is the archive, as Kubernetes mounts it for CloudNativePG
make_image() {
	local image=$work/image type=application/vnd.oci.image layer config manifest
	rm -rf "$image"
	mkdir -p "$image/blobs/sha256"
	# blob TYPE: stores its input, and prints the fields that refer to it
	blob() {
		local sum
		sum=$(tee "$image/blob" | sha256sum | cut -c-64)
		printf '"mediaType":"%s","digest":"sha256:%s","size":%d' "$type.$1" "$sum" "$(stat -c %s "$image/blob")"
		mv "$image/blob" "$image/blobs/sha256/$sum"
	}
	layer=$(blob layer.v1.tar+gzip <"$1")
	config=$(printf '{"architecture":"amd64","os":"linux","config":{},"rootfs":{"type":"layers","diff_ids":["sha256:%s"]}}' \
		"$(gunzip <"$1" | sha256sum | cut -c-64)" | blob config.v1+json)
	manifest=$(printf '{"schemaVersion":2,"mediaType":"%s","config":{%s},"layers":[{%s}]}' "$type.manifest.v1+json" "$config" "$layer" |
		blob manifest.v1+json)
	printf '{"schemaVersion":2,"manifests":[{%s,"annotations":{"org.opencontainers.image.ref.name":"%s"}}]}' "$manifest" "$2" >"$image/index.json"
	printf '{"imageLayoutVersion":"1.0.0"}' >"$image/oci-layout"
	make_tar "$image" >"$3"
}
