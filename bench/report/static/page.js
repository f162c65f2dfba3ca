
// Clicking a finding or an event zooms the picture to its time.
const picture = draw(document.getElementById("picture"));
for (const link of document.querySelectorAll("[data-at]")) {
  link.addEventListener("click", (event) => {
    event.preventDefault();
    picture.look(Number(link.dataset.at));
    document.getElementById("chart").scrollIntoView({ behavior: "smooth" });
  });
}
