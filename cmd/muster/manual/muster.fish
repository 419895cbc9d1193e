# Completion of muster for fish: muster completion fish | source
function __muster_complete
    set -l words (commandline -opc)
    set -l word (commandline -ct)
    set -l program (string replace -r '^~' $HOME -- $words[1])
    set -e words[1]
    set -l offers ($program __complete -- $words "$word" 2>/dev/null)
    if test "$offers[1]" = :files
        set -l before (string match -r '^.*[=@]' -- "$word")
        set offers "$before"(__fish_complete_path (string replace -r '^.*[=@]' '' -- "$word"))
    end
    string join \n -- $offers
end
complete -c muster -f -a '(__muster_complete)'
