// Answers after the next frame has been drawn. The clock of performance.now starts with the navigation.
new Promise((resolve) => requestAnimationFrame(() => setTimeout(() =>
  resolve({ ms: performance.now(), status: performance.getEntriesByType("navigation")[0].responseStatus }))));
