// Takes the theme that the user has chosen on the web page (ui/src/shell/theme.ts).
document.documentElement.style.colorScheme = localStorage.getItem("kvorum.theme") ?? "";
