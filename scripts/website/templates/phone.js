// On a narrow screen, the sidebars would leave no room for the lesson. The folder icon reopens one.
if (matchMedia("(max-width: 760px)").matches) {
  while (!window.jupyterapp) await new Promise((wake) => setTimeout(wake, 100));
  const { shell, commands, restored } = window.jupyterapp;
  const widen = () => {
    if (!shell.currentWidget?.context) return;
    shell.collapseLeft();
    if (shell.isSideTabBarVisible("right")) shell.toggleSideTabBarVisibility("right");
  };
  shell.currentChanged.connect(widen);
  // After JupyterLite opens the lesson in the address, it reveals it in the file browser.
  const widenAfterReveal = (_, { id, result }) => {
    if (id !== "docmanager:show-in-file-browser") return;
    commands.commandExecuted.disconnect(widenAfterReveal);
    result.then(widen);
  };
  commands.commandExecuted.connect(widenAfterReveal);
  await restored; // the previous visit may have left the file browser open
  widen();
}
