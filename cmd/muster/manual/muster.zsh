#compdef muster
# Completion of muster for zsh, after compinit: source <(muster completion zsh)
_muster() {
	local -a offers
	offers=(${(f)"$(${~words[1]} __complete -- "${(@)words[2,CURRENT-1]}" "$PREFIX" 2>/dev/null)"})
	if [[ $offers[1] == :files ]]; then
		compset -P '*[=@]'
		_files
	else
		offers=("${(@)${(@)offers//:/\\:}/$'\t'/:}")
		_describe muster offers
	fi
}
if [[ $funcstack[1] == _muster ]]; then # loaded from fpath
	_muster "$@"
else
	compdef _muster muster
fi
